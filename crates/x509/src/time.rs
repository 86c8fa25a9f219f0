//! The times in a certificate (RFC 5280, 4.1.2.5). The types of `der` cannot hold a year before 1970.

use crate::asn1::{Fields, Malformed, Result};
use der::{Tag, Tagged};
use jiff::civil::{DateTime, date};

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// Reads a time, as seconds since 1970.
pub(crate) fn read(fields: &mut Fields<'_>) -> Result<i64> {
    let element = fields.any()?;
    let time = parse(element.tag(), element.value())
        .ok_or_else(|| Malformed::new("a time is not a date with whole seconds and the zone Z"))?;
    Ok(time.duration_since(EPOCH).as_secs())
}

fn parse(tag: Tag, text: &[u8]) -> Option<DateTime> {
    let (pairs, []) = text.strip_suffix(b"Z")?.as_chunks::<2>() else {
        return None;
    };
    let digit = |byte: u8| i8::try_from(char::from(byte).to_digit(10)?).ok();
    let number = |&[tens, ones]: &[u8; 2]| Some(digit(tens)? * 10 + digit(ones)?);
    let numbers = pairs.iter().map(number).collect::<Option<Vec<_>>>()?;
    let (century, &[year, month, day, hour, minute, second]) = numbers.split_last_chunk()?;
    let century = match (tag, century) {
        (Tag::UtcTime, []) if year < 50 => 20,
        (Tag::UtcTime, []) => 19,
        (Tag::GeneralizedTime, &[century]) => century,
        _ => return None,
    };
    let year = i16::from(century) * 100 + i16::from(year);
    DateTime::new(year, month, day, hour, minute, second, 0).ok()
}
