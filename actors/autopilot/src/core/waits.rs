//! Decides when the reason for which a process waits is logged.

/// An unchanged reason for waiting is logged again after this time.
const REPEAT_MS: u64 = 30_000;
/// A shorter wait is not logged, and reasons are logged no more often than this.
const QUIET_MS: u64 = 1_000;

/// What to log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// A step has failed, and is retried.
    Failed,
    /// The reason is new.
    New,
    /// The reason has not changed for a long time.
    Lasting,
}

/// The last reason that was logged, and when. The reason is empty while a wait is too short to log.
#[derive(Debug, Default)]
pub(crate) struct Waits(Option<(String, u64)>);

impl Waits {
    /// `reason` is None if the process does not wait.
    pub(crate) fn tick(
        &mut self,
        now_ms: u64,
        reason: Option<&str>,
        is_failure: bool,
    ) -> Option<Wait> {
        let Some(reason) = reason else {
            self.0 = None;
            return None;
        };
        let (last, at_ms) = self.0.get_or_insert((String::new(), now_ms));
        let wait = match (is_failure, last == reason) {
            (_, true) if now_ms < *at_ms + REPEAT_MS => return None,
            (true, _) => Wait::Failed,
            (false, true) => Wait::Lasting,
            (false, false) if now_ms < *at_ms + QUIET_MS => return None,
            (false, false) => Wait::New,
        };
        self.0 = Some((reason.to_owned(), now_ms));
        Some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_wait_is_not_logged_and_a_failure_is_logged_at_once() {
        let mut waits = Waits::default();
        for (now_ms, reason, is_failure, expected) in [
            (0, Some("a"), false, None),
            (1_000, Some("a"), false, Some(Wait::New)),
            (1_999, Some("b"), false, None),
            (30_999, Some("a"), false, None),
            (31_000, Some("a"), false, Some(Wait::Lasting)),
            (31_001, Some("c"), true, Some(Wait::Failed)),
            (31_002, Some("c"), true, None),
            (40_000, None, false, None),
            (41_000, Some("a"), false, None),
        ] {
            assert_eq!(waits.tick(now_ms, reason, is_failure), expected, "{now_ms}");
        }
    }
}
