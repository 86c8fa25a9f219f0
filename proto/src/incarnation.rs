//! The starts of a member, by which the others notice that it has lost its data.
//!
//! Each start counts on from the one before, of which the member's disk tells, and draws a mark. The cluster remembers
//! the newest one. A member whose disk was emptied, or replaced by an older copy, begins one that is not newer than
//! what the cluster remembers: it has forgotten whom it voted for and what it acknowledged.

use crate::membershippb::Incarnation;
use std::fmt;
use std::str::FromStr;

impl Incarnation {
    /// The upper half of the mark of the first build that admits processes by the log. Its last byte is a level.
    pub const ADMISSION_MARK: u64 = 0x706f_6c04 << 32;
    /// The same for the first build that enforces rate limits by address.
    pub const ADDRESS_LIMITS_MARK: u64 = 0x706f_6c05 << 32;
    /// The same for the first build that applies a [raise](crate::raise).
    pub const RAISE_MARK: u64 = 0x706f_6c06 << 32;
    /// The same for the first build that enforces the rate limit of a user at an address. This build starts with it.
    pub const USER_AT_ADDRESS_MARK: u64 = 0x706f_6c07 << 32;

    /// Whether this is a start of that build or a later one.
    pub fn knows_admission(self) -> bool {
        self.mark >> 40 == Self::ADMISSION_MARK >> 40 && self.mark >= Self::ADMISSION_MARK
    }

    /// Whether this is a start of a build that applies a raise.
    pub fn knows_raises(self) -> bool {
        self.knows_admission() && self.mark >= Self::RAISE_MARK
    }

    /// Whether this is a start of a build that enforces the rate limit of a user at an address.
    pub fn knows_user_at_address(self) -> bool {
        self.knows_admission() && self.mark >= Self::USER_AT_ADDRESS_MARK
    }

    /// Whether a member of this incarnation does not have the data of one that the cluster knows.
    pub fn has_lost(self, known: Self) -> bool {
        known.number > self.number || known.number == self.number && known.mark != self.mark
    }
}

/// As members tell it each other: `7-00c0ffee00c0ffee`.
impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.number, self.mark)
    }
}

impl FromStr for Incarnation {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (number, mark) = text.split_once('-').ok_or(())?;
        Ok(Self {
            number: number.parse().map_err(|_| ())?,
            mark: u64::from_str_radix(mark, 16).map_err(|_| ())?,
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn an_emptied_disk_and_an_older_copy_begin_what_is_not_newer() {
        let incarnation = |number, mark| Incarnation { number, mark };
        let known = incarnation(5, 0xa);
        for (now, has_lost) in [
            (incarnation(1, 0xb), true),
            (incarnation(5, 0xb), true),
            (known, false),
            // The one before was never made known.
            (incarnation(7, 0xb), false),
        ] {
            assert_eq!(now.has_lost(known), has_lost, "{now}");
            assert_eq!(now.to_string().parse(), Ok(now));
        }
        assert_eq!("5".parse::<Incarnation>(), Err(()));
    }
}
