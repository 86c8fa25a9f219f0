//! The clock that ticks are made from, for those who put the time into what they hand over.

use std::time::Duration;

/// A clock that never goes back, and goes on while the process is stopped or the machine sleeps: leases run out
/// meanwhile. One is started for a member, and everybody has a copy.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started: Duration,
}

impl Clock {
    /// A clock that shows 0 now.
    pub fn start() -> Self {
        Self::showing(0)
    }

    /// A clock that shows so many milliseconds now.
    pub fn showing(now_ms: u64) -> Self {
        let started = moment().saturating_sub(Duration::from_millis(now_ms));
        Self { started }
    }

    /// Milliseconds since the start.
    pub fn now_ms(self) -> u64 {
        self.now_us() / 1000
    }

    /// Microseconds since the start.
    pub fn now_us(self) -> u64 {
        let passed = moment().saturating_sub(self.started);
        u64::try_from(passed.as_micros()).unwrap_or(u64::MAX)
    }
}

/// How long ago the machine was started.
#[cfg(target_os = "linux")]
fn moment() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(now.tv_nsec).unwrap_or(0))
}

/// How long ago the clock was first looked at. It may stand while the machine sleeps.
#[cfg(not(target_os = "linux"))]
fn moment() -> Duration {
    use std::sync::LazyLock;
    use std::time::Instant;
    static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);
    FIRST.elapsed()
}
