//! Sizes and counts.

use bytesize::ByteSize;

/// Reads a whole decimal number without a sign.
pub fn count(text: &str) -> Option<u64> {
    let is_plain = text.bytes().all(|it| it.is_ascii_digit());
    text.parse().ok().filter(|_| is_plain)
}

/// Reads bytes, with an optional unit in any case. kB to EB are powers of 1000, and KiB to EiB are powers of 1024. The
/// B may be left out.
pub fn size(text: &str) -> Result<u64, String> {
    // `bytesize` takes a sign and a bare point, drops a fraction of a byte, which is a forgotten unit, and saturates.
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic() || c == ' ');
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
    let bytes = text.trim_end_matches(['b', 'B', ' ']).parse::<f64>();
    let is_valid = number.split('.').all(is_digits) && !bytes.is_ok_and(|it| it.fract() > 0.0);
    match text.parse().ok().filter(|_| is_valid) {
        None => Err(format!(
            "{text:?} is not a size such as 4096, 100MB or 1.5GiB"
        )),
        Some(ByteSize(u64::MAX)) => {
            count(text).ok_or_else(|| format!("{text:?} is above {} bytes", u64::MAX))
        }
        Some(ByteSize(bytes)) => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_decimal_and_binary_units() {
        for (text, expected) in [
            ("1", 1),
            ("7B", 7),
            ("100MB", 100_000_000),
            ("2k", 2_000),
            ("512mb", 512_000_000),
            ("64 KiB", 65_536),
            ("1.5GiB", 3 << 29),
            ("3Ti", 3 << 40),
            ("2 GB", 2_000_000_000),
            ("1.5gi", 3 << 29),
            ("2.01kB", 2_010),
            ("9007199254740993B", (1 << 53) + 1),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(size(text), Ok(expected), "{text}");
        }
        for text in
            "|MB|-1|1.5|1.5 B|1,5GB|1.2.3k|8e9|1iB|18446744073709551616|16777216TiB".split('|')
        {
            assert!(size(text).is_err(), "{text}");
        }
    }
}
