//! Sizes and counts.

const FRACTION_DIGITS_MAX: usize = 9;

/// Reads a whole decimal number without a sign.
pub fn count(text: &str) -> Option<u64> {
    let is_plain = text.bytes().all(|it| it.is_ascii_digit());
    text.parse().ok().filter(|_| is_plain)
}

/// Reads bytes, with an optional unit in any case. kB to TB are powers of 1000, and KiB to TiB are powers of 1024. The
/// B may be left out.
pub fn size(text: &str) -> Result<u64, String> {
    let bytes = bytes(text)
        .ok_or_else(|| format!("{text:?} is not a size such as 4096, 100MB or 1.5GiB"))?;
    u64::try_from(bytes).map_err(|_| format!("{text:?} is above {} bytes", u64::MAX))
}

fn bytes(text: &str) -> Option<u128> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = text[number.len()..].to_ascii_lowercase();
    let factor = match unit.strip_suffix('b').unwrap_or(&unit).as_bytes() {
        [] => 1,
        [letter] => 1000u128.pow(power(*letter)?),
        [letter, b'i'] => 1024u128.pow(power(*letter)?),
        _ => return None,
    };
    let number = number.strip_suffix(' ').unwrap_or(number);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let places = Some(fraction.len()).filter(|it| *it <= FRACTION_DIGITS_MAX)?;
    let (whole, fraction) = (u128::from(count(whole)?), u128::from(count(fraction)?));
    // There is no fraction of a byte.
    (factor > 1 || fraction == 0)
        .then(|| whole * factor + fraction * factor / 10u128.pow(places as u32))
}

fn power(letter: u8) -> Option<u32> {
    b"kmgt"
        .iter()
        .zip(1..)
        .find(|it| *it.0 == letter)
        .map(|it| it.1)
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
        ] {
            assert_eq!(size(text), Ok(expected), "{text}");
        }
    }
}
