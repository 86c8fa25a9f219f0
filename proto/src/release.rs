//! Version numbers of etcd.

use std::fmt;
use std::str::FromStr;

/// A release of etcd, or a cluster version, whose patch is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    /// 3 for etcd v3.
    pub major: u32,
    /// 6 for 3.6.5.
    pub minor: u32,
    /// 5 for 3.6.5.
    pub patch: u32,
}

impl Release {
    /// The release `3.minor.patch`.
    pub const fn v3(minor: u32, patch: u32) -> Self {
        Self {
            major: 3,
            minor,
            patch,
        }
    }

    /// The cluster version of members of this release.
    pub fn cluster(self) -> Self {
        Self { patch: 0, ..self }
    }

    /// Parses a cluster version. None also for 3.0.0, which a new cluster has until all members have connected.
    pub fn of_cluster(text: &str) -> Option<Self> {
        let version = text.parse().ok().map(Self::cluster);
        version.filter(|version| *version != Self::v3(0, 0))
    }
}

/// The text is not a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotARelease;

/// Parses `3.6`, `3.6.1`, `3.6.0-rc.1` and `3.7.3+k3s1`.
impl FromStr for Release {
    type Err = NotARelease;

    fn from_str(text: &str) -> Result<Self, NotARelease> {
        let plain = text.split(['-', '+']).next().unwrap_or_default();
        let numbers: Result<Vec<u32>, _> = plain.splitn(3, '.').map(str::parse).collect();
        let (major, minor, patch) = match numbers.as_deref() {
            Ok(&[major, minor, patch]) => (major, minor, patch),
            Ok(&[major, minor]) if plain == text => (major, minor, 0),
            _ => return Err(NotARelease),
        };
        Ok(Self {
            major,
            minor,
            patch,
        })
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suffix_needs_three_numbers() {
        for text in ["3.6", "3.6.0", "3.6.0-rc.1", "3.6.0+k3s1"] {
            assert_eq!(text.parse(), Ok(Release::v3(6, 0)), "{text}");
        }
        for text in ["", "3", "3.6-rc", "3.6.x", "3.6.0.1", "v3.6.0", "-3.6.0"] {
            assert_eq!(text.parse::<Release>(), Err(NotARelease), "{text}");
        }
        assert_eq!(Release::of_cluster("3.0.0"), None);
    }
}
