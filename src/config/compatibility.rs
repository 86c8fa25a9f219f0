//! Methods of release 0f808c7 that the server does not use.

use super::flags::Section;
use super::{Allowed, EtcdUrl, Gate, Raft};

impl Allowed {
    /// Whether the name is allowed.
    pub fn allows(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => names.iter().any(|known| known == name),
        }
    }
}

impl EtcdUrl {
    /// The same URL with another port. The URL of a Unix socket stays as it is.
    pub fn with_port(&self, port: u16) -> Self {
        match self.host() {
            Some(host) => Self::tcp(self.scheme(), host, port),
            None => self.clone(),
        }
    }
}

impl Gate {
    /// The name that `--feature-gates` takes.
    pub fn name(self) -> &'static str {
        self.as_str()
    }

    /// The gate with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::of_word(name)
    }
}

impl Raft {
    /// The election timeout in heartbeat intervals.
    pub fn election_ticks(&self) -> usize {
        let ticks = self.election_timeout.as_millis() / self.heartbeat_interval.as_millis().max(1);
        usize::try_from(ticks).unwrap_or(usize::MAX)
    }
}

impl Section {
    /// The name of its table in `rusd.toml`.
    pub fn key(self) -> &'static str {
        self.as_str()
    }
}
