//! `rusdctl backup now`. The member that is asked becomes an uploader, uploads a base snapshot, reads it back, and
//! lists the archive once more. With `--prove`, a [proof](super::proofs) follows.

use super::Core;
use super::proofs::Ordered;
use rusd_backup_archive::{Base, Kind};
use rusd_messages::backup::{Order, Standing};

/// A request is dropped if nobody has asked about it for this long. So an interrupted command has no later effect.
const ABANDONED_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    /// The first and the last ticket that wait for it.
    tickets: (u64, u64),
    pub since_ms: u64,
    polled_ms: u64,
    pub takes_over: bool,
    pub ends_encryption: bool,
    /// Its base snapshot, and when that had been read back.
    base: Option<(Base, u64)>,
    is_done: bool,
}

impl Core {
    /// Starts a backup of all that the member has applied, or asks about one by its ticket.
    pub fn order(&mut self, order: Order) -> Standing {
        if order.ends_encryption && self.options.recipients != 0 {
            let text = "this member has --backup-recipient: remove that from all members before you end encryption";
            return Standing::Refused(text.to_owned());
        }
        if order.proves && self.options.recipients != 0 && !self.options.has_identity {
            let text =
                "a test restore needs the private key: ask a member that has --backup-identity";
            return Standing::Refused(text.to_owned());
        }
        let ticket = match order.ticket {
            0 => self.begin_request(order),
            ticket => ticket,
        };
        let waits = |it: &&mut Request| (it.tickets.0..=it.tickets.1).contains(&ticket);
        let Some(request) = self.request.as_mut().filter(waits) else {
            return Standing::Unknown;
        };
        request.polled_ms = self.now_ms;
        let request = *request;
        self.drive();
        let failure = self.failures.since(request.since_ms);
        let base = request.base.filter(|_| request.is_done);
        let is_proving = match self.ordered_proof() {
            _ if !order.proves || base.is_none() => false,
            Some(Err(reason)) => return Standing::Refused(reason.to_owned()),
            result => result.is_none(),
        };
        match (base, failure) {
            (Some((base, _)), _) if !is_proving => Standing::Done {
                timeline: base.timeline,
                revision: base.point.revision,
            },
            (_, Some(error))
                if matches!(error.kind, Kind::Foreign | Kind::Settings)
                    || error.kind == Kind::Missing && self.state.is_foreign() =>
            {
                Standing::Refused(error.text.clone())
            }
            (_, error) => Standing::Running {
                ticket,
                is_uploading: self.status().is_uploading,
                is_proving,
                failure: error.map(|it| it.text.clone()),
            },
        }
    }

    fn begin_request(&mut self, order: Order) -> u64 {
        // Tickets of an earlier process are not taken for this one's.
        let (first, last) = (self.request).map_or_else(
            || ((self.config.claim_id >> 24) + self.now_ms + 1, None),
            |it| (it.tickets.0, Some(it.tickets.1)),
        );
        let (ticket, running) = (last.map_or(first, |it| it + 1), self.request());
        self.request = Some(Request {
            tickets: (first, ticket),
            since_ms: self.now_ms,
            polled_ms: self.now_ms,
            takes_over: order.takes_over || running.is_some_and(|it| it.takes_over),
            ends_encryption: order.ends_encryption || running.is_some_and(|it| it.ends_encryption),
            base: None,
            is_done: false,
        });
        if order.proves {
            self.proofs.ordered = Some(Ordered::Waiting);
        }
        self.survey_all();
        (self.upload_due_ms, self.maintenance.due_ms) = (self.now_ms, self.now_ms);
        ticket
    }

    /// The request that is under way.
    pub(super) fn request(&self) -> Option<Request> {
        self.request.filter(|it| !it.is_done)
    }

    pub(super) fn expire_request(&mut self) {
        let now_ms = self.now_ms;
        let is_abandoned = |it: &mut Request| now_ms > it.polled_ms + ABANDONED_MS;
        if self.request.take_if(is_abandoned).is_some() {
            self.proofs.ordered = None;
        }
    }

    pub(super) fn is_base_requested(&self) -> bool {
        self.request().is_some_and(|it| it.base.is_none())
    }

    /// A base snapshot that was begun at `begun_ms` has been read back.
    pub(super) fn serve_request(&mut self, base: Base, begun_ms: u64) {
        let is_served = |it: &&mut Request| it.base.is_none() && it.since_ms <= begun_ms;
        if let Some(request) = self.request.as_mut().filter(is_served) {
            request.base = Some((base, self.now_ms));
            self.survey_all();
        }
    }

    /// A full survey has succeeded.
    pub(super) fn confirm_request(&mut self) {
        let (Some(head), Some(request)) = (self.own_head(), &mut self.request) else {
            return;
        };
        let listed = request
            .base
            .filter(|(_, at)| *at <= self.surveys.started_ms);
        if let Some((base, _)) = listed.filter(|_| !request.is_done) {
            request.is_done = head.timeline == base.timeline && head.is_restorable;
            request.base = request.base.filter(|_| request.is_done);
        }
    }
}
