//! Which processes are believed if clients can reach the peer port and there is no token.
//!
//! A caller's report then only prompts a poll. A response counts if its URL is listed, recorded or discovered. From any
//! other URL, it counts only as the application for a new name.

use super::{Answer, Autopilot, Report, Target};

/// Follows the URL of a process that is not believed.
pub(super) const NOT_LISTED: &str = "is neither in the leader's --initial-cluster nor discovered, and a client's \
                                     certificate is valid on the peer port. List it, or set --auto-membership-token";

impl Autopilot {
    fn is_known(&self, url: &String) -> bool {
        let discovered = self.peers.of(&Target::Discovery).iter();
        let discovered = discovered.filter_map(Answer::report).map(|it| &it.own);
        let listed = self.config.list.iter().chain([&self.config.own]);
        let mut recorded = self.view().into_iter().flat_map(|it| &it.members);
        self.known_urls.contains(url)
            || listed.chain(discovered).any(|it| it.urls.contains(url))
            || recorded.any(|it| it.urls.contains(url))
    }

    /// Whether a process has no data, and asks for a name that a resize has added and no member has had.
    fn is_newcomer(&self, report: &Report) -> bool {
        let is_new = |view: &super::View| {
            let mut seats = view.intent.iter().flat_map(|it| &it.seats);
            seats.any(|it| it.name == report.own.name && it.is_new && view.get(it.member).is_none())
        };
        report.ticket().is_some() && self.view().is_some_and(is_new)
    }

    /// Whether the URLs that a caller names may be polled.
    pub(super) fn may_poll(&self, caller: &Report) -> bool {
        !self.config.doubts_callers
            || self.is_newcomer(caller)
            || caller.own.urls.iter().all(|it| self.is_known(it))
    }

    /// Drops the responses that do not count.
    pub(super) fn believed(&self, target: &Target, mut answers: Vec<Answer>) -> Vec<Answer> {
        if let Target::Url(url) = target
            && self.config.doubts_callers
            && !self.is_known(url)
        {
            for answer in &mut answers {
                let is_failure = matches!(answer, Answer::Failed(_));
                if !is_failure && !answer.report().is_some_and(|it| self.is_newcomer(it)) {
                    *answer = Answer::Failed(format!("{url} {NOT_LISTED}"));
                }
            }
        }
        answers
    }
}
