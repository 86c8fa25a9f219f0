//! Whether the member gets on with its writes.
//!
//! Reads are answered from published views and, while nobody else has a vote, without asking Raft: they go on when a
//! thread hangs or the disk under the log stands still. So all that a write goes through writes down since when it has
//! been waited for, and a probe looks how long that is.

use prometheus::IntGauge;
use rusd_messages::metrics::gauge;
use rusd_messages::{Clock, MemberStatus, Moment};
use std::fmt;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::task::AbortHandle;

const STALLED_AFTER: Duration = Duration::from_millis(rusd_proto::quorum::STALLED_AFTER_MS);
/// How often somebody looks whether there is something to write to the log of the server.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

static STALL_SECONDS: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "rusd_write_stall_seconds",
        "How long the write path has been stalled, or 0.",
    )
});

/// What a write goes through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The thread of Raft: it takes no tick.
    Raft,
    /// The disk under the log: a batch is not durable yet.
    Log,
    /// The thread of the state machine: it takes no tick.
    StateMachine,
    /// The state machine and its engine: committed entries are not applied yet.
    Applying,
}

/// Something that stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    /// What does.
    pub part: Part,
    /// For how long.
    pub age: Duration,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = match self.part {
            Part::Raft => "the Raft thread has not responded",
            Part::Log => "a Raft log write has not completed",
            Part::StateMachine => "the state machine thread has not responded",
            Part::Applying => "committed entries have not been applied",
        };
        write!(f, "{part} for {} s", self.age.as_secs())
    }
}

/// What is read to find a stall.
#[derive(Clone, Debug)]
struct Watched {
    clock: Clock,
    status: MemberStatus,
    /// Since when the thread of the state machine is waited for.
    machine_ticked: Arc<Moment>,
}

impl Watched {
    fn stall(&self) -> Option<Stall> {
        // A write that waits for missing files says nothing about the disk.
        if self.status.disk.lacks_files.get() {
            return None;
        }
        let parts = [
            (Part::Log, &self.status.raft.writing),
            (Part::Raft, &self.status.raft.ticked),
            (Part::StateMachine, &*self.machine_ticked),
            (Part::Applying, &self.status.raft.applying),
        ];
        let now_ms = self.clock.now_ms();
        let stalls = parts.into_iter().filter_map(|(part, since)| {
            let age = Duration::from_millis(now_ms.saturating_sub(since.get()?));
            (age >= STALLED_AFTER).then_some(Stall { part, age })
        });
        // What holds up the others comes first.
        stalls.reduce(|first, next| Stall {
            part: first.part,
            age: first.age.max(next.age),
        })
    }
}

/// See the module. Ends its task when dropped.
#[derive(Debug)]
pub struct Stalls {
    watched: Watched,
    reporter: AbortHandle,
}

impl Stalls {
    /// Over what Raft and the state machine write down. Must be called inside a tokio runtime.
    pub fn watch(clock: Clock, status: MemberStatus, machine_ticked: Arc<Moment>) -> Self {
        let watched = Watched {
            clock,
            status,
            machine_ticked,
        };
        LazyLock::force(&STALL_SECONDS);
        let reporter = rusd_messages::spawn(report(watched.clone())).abort_handle();
        Self { watched, reporter }
    }

    /// What stands still, if anything does, and for how long writes have been waiting.
    pub(crate) fn stall(&self) -> Option<Stall> {
        self.watched.stall()
    }

    /// The same, unless the log is stalled and the other members commit without it. Clients do not notice that.
    pub fn noticeable(&self) -> Option<Stall> {
        let raft = &self.watched.status.raft;
        self.stall()
            .filter(|it| it.part != Part::Log || raft.synced.covers(raft.committed()))
    }
}

impl Drop for Stalls {
    fn drop(&mut self) {
        self.reporter.abort();
    }
}

/// Writes to the log of the server when a stall begins and ends.
async fn report(watched: Watched) {
    let mut reported = None;
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let stall = watched.stall();
        STALL_SECONDS.set(stall.map_or(0, |it| it.age.as_secs() as i64));
        match (stall, reported) {
            (Some(stall), None) => tracing::warn!(reason = %stall, "write path stalled"),
            (None, Some(_)) => tracing::info!("write path resumed"),
            _ => {}
        }
        reported = stall;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_messages::Writer;

    #[test]
    fn p_12_whatever_a_write_waits_for_shows_when_it_gets_old() {
        let watched = Watched {
            clock: Clock::showing(60_000),
            status: MemberStatus::default(),
            machine_ticked: Arc::default(),
        };
        assert_eq!(watched.stall(), None, "before the first tick");
        let raft = Writer::of(&watched.status.raft);
        let machine = Writer::of(&watched.machine_ticked);
        for part in [Part::Raft, Part::Log, Part::StateMachine, Part::Applying] {
            let set_since = |at_ms| match part {
                Part::Raft => raft.set_ticked(at_ms),
                Part::Log => raft.set_writing(at_ms),
                Part::StateMachine => machine.set(at_ms),
                Part::Applying => raft.set_applying(at_ms),
            };
            // Of a moment ago, however slow this machine is.
            set_since(Some(u64::MAX / 2));
            assert_eq!(watched.stall(), None);
            set_since(Some(0));
            let found = watched.stall();
            assert_eq!(found.map(|stall| stall.part), Some(part));
            assert!(found.is_some_and(|stall| stall.age >= Duration::from_secs(60)));
            set_since(None);
        }
        raft.set_ticked(Some(0));
        raft.set_writing(Some(30_000));
        let text = watched.stall().map(|stall| stall.to_string());
        let text = text.unwrap_or_default();
        assert!(
            text.starts_with("a Raft log write has not completed for 6"),
            "{text}"
        );
    }
}
