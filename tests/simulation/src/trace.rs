//! What happened, as a running hash, and as text for whoever wants to read it.

use std::fmt::Arguments;

/// What becomes of the lines. Making them takes longer than what they tell of, and changes nothing of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tracing {
    /// None are made.
    Off,
    /// They go into a hash.
    Hashed,
    /// They go to standard output too.
    Printed,
}

/// The hash of all lines so far (FNV-1a).
pub struct Trace {
    hash: u64,
    tracing: Tracing,
}

impl Trace {
    /// Nothing has happened yet.
    pub fn new(tracing: Tracing) -> Self {
        Self {
            hash: 0xcbf2_9ce4_8422_2325,
            tracing,
        }
    }

    /// Notes a line.
    pub fn line(&mut self, now_us: u64, text: Arguments<'_>) {
        if self.tracing == Tracing::Off {
            return;
        }
        let text = format!("{:>9}.{:03} {text}", now_us / 1_000, now_us % 1_000);
        for byte in text.bytes() {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        }
        if self.tracing == Tracing::Printed {
            println!("{text:.600}");
        }
    }

    /// The hash of everything so far.
    pub fn hash(&self) -> u64 {
        self.hash
    }
}
