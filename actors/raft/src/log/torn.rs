//! What a crash leaves of a write, and what only damage does.
//!
//! The newest segment may end in a record that does not verify. If it was being written when the power or the process
//! failed, nobody was told that it is on disk, and it is cut off. If it had been written, acknowledged entries are at
//! stake. Two things tell the one from the other, and neither can be brought about by what a client stores:
//!
//! * *A later record.* A record is written once the one before is synced, so the serial number of a later one anywhere
//!   behind it says that this one was. It is found by the secret that stands before it ([`Serial`]).
//! * *No sector is missing.* A disk writes sectors, whole, and before the write there were zeros (preallocated), or
//!   there was no file. So a torn record has a sector of zeros, or the file ends too early. etcd judges the same way.
//!
//! Where such a record ends is said by its own serial number, or by its length if that is not found. The bytes are
//! looked through once, in a buffer of fixed size, and once more as far as the record reaches.

use super::REGION;
use super::segment::{
    CHECKSUM_BYTES, KIND_KEY_VALUE, OPERATION_PUT, RECORD_HEADER_BYTES, record_length,
};
use super::state::{SERIAL_KEY, Serial};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};

const SECTOR_BYTES: usize = 512;
const BUFFER_BYTES: usize = 64 << 10;
static ZEROS: [u8; BUFFER_BYTES] = [0; BUFFER_BYTES];

/// What stands before a serial number in the index of a record.
const MARK: [u8; 6] = [
    REGION as u8,
    KIND_KEY_VALUE,
    OPERATION_PUT,
    SERIAL_KEY.len() as u8,
    SERIAL_KEY[0],
    Serial::BYTES as u8,
];
const MARKED_BYTES: usize = MARK.len() + Serial::BYTES;
/// A record begins with its length, whose first bytes are zero in any case: that they are says nothing of their sector.
const LENGTH_ZEROS_MIN: usize = 3;

/// What is behind the last record that verifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tail {
    /// Preallocated zeros.
    Zeros,
    /// A write that was interrupted.
    Torn { bytes: usize },
    /// A record that was written to its end, or that others were written after.
    Damaged { bytes: usize },
}

/// Judges the bytes from `start` to the end of a segment, where a record would have the serial number `next`. None
/// means that the log has no record yet, or none that can be read.
pub(super) fn judge(
    segment: &mut (impl Read + Seek),
    start: usize,
    next: Option<Serial>,
) -> io::Result<Tail> {
    let Found { bytes, own, later } = look_through(segment, start, next)?;
    if bytes == 0 {
        return Ok(Tail::Zeros);
    }
    let reach = match own {
        Some(end) => Some((start + length_zeros(end - start), end)),
        None => stated_end(segment, start)?.map(|end| (start + LENGTH_ZEROS_MIN, end)),
    };
    let was_written = match reach {
        Some((from, end)) => has_every_sector(segment, from, end)?,
        None => false,
    };
    Ok(if later || was_written {
        Tail::Damaged { bytes }
    } else {
        Tail::Torn { bytes }
    })
}

/// Whether the record at `start` was written to its end, judged by its length alone: for format 1, which has no serial
/// numbers. `bytes` is the number of bytes from there up to the last that is not zero.
pub(super) fn is_complete(
    segment: &mut (impl Read + Seek),
    start: usize,
    bytes: usize,
) -> io::Result<bool> {
    match stated_end(segment, start)? {
        Some(end) if end <= start + bytes => {
            has_every_sector(segment, start + LENGTH_ZEROS_MIN, end)
        }
        _ => Ok(false),
    }
}

/// What there is in some bytes.
#[derive(Default)]
struct Found {
    /// How many there are up to the last that is not zero.
    bytes: usize,
    /// Where the record ends that has the expected serial number.
    own: Option<usize>,
    /// Whether there is a record with a later one.
    later: bool,
}

fn look_through(
    segment: &mut (impl Read + Seek),
    start: usize,
    next: Option<Serial>,
) -> io::Result<Found> {
    let mut found = Found::default();
    let mut buffer = vec![0; BUFFER_BYTES];
    // Where the buffer begins, and how much of it is from before: a serial number may lie across its end.
    let (mut at, mut kept) = (start, 0);
    segment.seek(SeekFrom::Start(start as u64))?;
    loop {
        let read = read_up_to(segment, &mut buffer[kept..])?;
        if read == 0 {
            return Ok(found);
        }
        let bytes = &buffer[..kept + read];
        if bytes != &ZEROS[..bytes.len()] {
            let last = bytes.iter().rposition(|byte| *byte != 0);
            found.bytes = at - start + last.map_or(0, |last| last + 1);
            for (place, serial) in serials(bytes, next.map(|next| next.secret)) {
                let expected = next.map_or(1, |next| next.number);
                found.later |= serial.number > expected;
                if serial.number == expected {
                    found.own = Some(at + place + MARKED_BYTES + CHECKSUM_BYTES);
                }
            }
        }
        let end = bytes.len();
        kept = end.min(MARKED_BYTES - 1);
        at += end - kept;
        buffer.copy_within(end - kept..end, 0);
    }
}

/// The serial numbers in some bytes, with the places of their marks: those with this secret, if it is known.
fn serials(bytes: &[u8], secret: Option<u64>) -> impl Iterator<Item = (usize, Serial)> {
    let mut mark = MARK.to_vec();
    mark.extend(secret.into_iter().flat_map(u64::to_be_bytes));
    let windows = bytes.windows(MARKED_BYTES).enumerate();
    windows.filter_map(move |(place, window)| {
        let serial = window.starts_with(&mark).then(|| &window[MARK.len()..])?;
        Some((place, Serial::decode(serial)?))
    })
}

/// Where the record at `start` ends by its own account.
fn stated_end(segment: &mut (impl Read + Seek), start: usize) -> io::Result<Option<usize>> {
    let mut header = [0; RECORD_HEADER_BYTES];
    segment.seek(SeekFrom::Start(start as u64))?;
    let read = read_up_to(segment, &mut header)?;
    Ok(record_length(&header[..read]).and_then(|length| start.checked_add(length)))
}

/// How many bytes are zero at the front of this length, which is a u56.
fn length_zeros(length: usize) -> usize {
    (length.leading_zeros() / 8).saturating_sub(1) as usize
}

/// Whether every sector from `at` to `end` has something else than zeros there.
fn has_every_sector(
    segment: &mut (impl Read + Seek),
    mut at: usize,
    end: usize,
) -> io::Result<bool> {
    segment.seek(SeekFrom::Start(at as u64))?;
    let mut sector = [0; SECTOR_BYTES];
    while at < end {
        let part = &mut sector[..(SECTOR_BYTES - at % SECTOR_BYTES).min(end - at)];
        if read_up_to(segment, part)? < part.len() || part == &ZEROS[..part.len()] {
            return Ok(false);
        }
        at += part.len();
    }
    Ok(true)
}

/// Fills the buffer, or as much of it as there is.
fn read_up_to(segment: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match segment.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::io::Cursor;

    const NEXT: Serial = Serial {
        secret: 0x5ec2_e700_ff00_5ec2,
        number: 40,
    };
    const START: usize = 700;

    fn marked(serial: Serial) -> Vec<u8> {
        [&MARK[..], &serial.encode()].concat()
    }

    /// A segment whose last record, from [`START`] on, has this content and this serial number; and its end.
    fn segment(content: &[u8], serial: Serial) -> (Vec<u8>, usize) {
        let length = RECORD_HEADER_BYTES + content.len() + MARKED_BYTES + CHECKSUM_BYTES;
        let mut bytes = vec![7; START];
        bytes.extend(((length as u64) << 8).to_be_bytes());
        bytes.extend(((RECORD_HEADER_BYTES + content.len()) as u64).to_be_bytes());
        bytes.extend(content);
        bytes.extend(marked(serial));
        bytes.extend([0xcc; CHECKSUM_BYTES]);
        let end = bytes.len();
        assert_eq!(end, START + length);
        bytes.extend([0; 5000]);
        (bytes, end)
    }

    fn judged(bytes: &[u8]) -> Tail {
        judge(&mut Cursor::new(bytes), START, Some(NEXT)).unwrap()
    }

    fn is_torn(bytes: &[u8]) -> bool {
        !matches!(judged(bytes), Tail::Damaged { .. })
    }

    #[test]
    fn a_record_without_one_of_its_sectors_is_torn_and_any_other_was_written() {
        let (whole, end) = segment(&[3; 5000], NEXT);
        let bytes = end - START;
        assert_eq!(judged(&whole), Tail::Damaged { bytes });
        // Its length is what was damaged.
        let mut damaged = whole.clone();
        damaged[START + 4] ^= 0x40;
        assert_eq!(judged(&damaged), Tail::Damaged { bytes });
        for sector in START / SECTOR_BYTES..=end / SECTOR_BYTES {
            let mut torn = whole.clone();
            let from = (sector * SECTOR_BYTES).max(START);
            torn[from..((sector + 1) * SECTOR_BYTES).min(end)].fill(0);
            assert!(is_torn(&torn), "without sector {sector}");
            assert!(is_torn(&whole[..from.max(START + 1)]), "cut at {from}");
        }
        assert_eq!(judged(&[&whole[..START], &[0; 99]].concat()), Tail::Zeros);
    }

    /// A client has stored what looks like records of a log; it may even be a copy of this one.
    #[test]
    fn what_clients_store_is_no_later_record() {
        let guessed = marked(Serial {
            secret: 1,
            number: 99,
        });
        let copied = marked(Serial { number: 39, ..NEXT });
        let (whole, end) = segment(&[guessed, copied].concat().repeat(200), NEXT);
        let torn = &whole[..end - 1];
        assert!(is_torn(torn));
        // The same with a later one somewhere, as across the end of the buffer.
        for place in [START + 20, START + BUFFER_BYTES - 9] {
            let mut bytes = whole.repeat(10);
            bytes[end - 1..].fill(0);
            bytes[place..place + MARKED_BYTES].copy_from_slice(&marked(NEXT.next()));
            assert!(matches!(judged(&bytes), Tail::Damaged { .. }), "{place}");
        }
    }

    #[test]
    fn before_the_first_record_any_later_one_counts() {
        for (number, is_later) in [(1, false), (2, true)] {
            let (mut bytes, end) = segment(&[3; 2000], Serial { number, ..NEXT });
            bytes[START..START + SECTOR_BYTES * 2].fill(0);
            assert!(end > START + SECTOR_BYTES * 2);
            let found = judge(&mut Cursor::new(bytes), START, None).unwrap();
            assert_eq!(matches!(found, Tail::Damaged { .. }), is_later);
        }
    }
}
