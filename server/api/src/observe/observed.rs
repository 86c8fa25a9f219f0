//! A call as the audit log and traces see it. With both off this costs a look at each.

use crate::observe::slow::Asked;
use crate::observe::steps::Steps;
use crate::observe::traces::{self, Span};
use crate::services::list::List;
use crate::{Caller, Context, Rpc, Service};
use rusd_process::audit::{self, Entry, Outcome};
use rusd_proto::etcdserverpb as pb;
use rusd_proto::{Code, EtcdError};
use std::any::Any;

/// A call under way. Dropped before its end, it was given up by its client, and may have taken effect or not.
#[derive(Debug)]
pub(crate) struct Observed<'a> {
    context: &'a Context,
    caller: &'a Caller,
    steps: Option<&'a Steps>,
    entry: Option<Box<Entry<'static>>>,
    span: Option<Box<Span>>,
}

impl<'a> Observed<'a> {
    pub(crate) fn new(context: &'a Context, caller: &'a Caller, steps: Option<&'a Steps>) -> Self {
        Self {
            context,
            caller,
            steps,
            entry: None,
            span: None,
        }
    }

    /// After an error the call must not be carried out.
    pub(crate) fn begin(&mut self, rpc: Rpc, asked: &dyn Asked) -> Result<(), EtcdError> {
        let caller = self.caller;
        self.span = traces::begin(rpc, caller, || asked.content());
        // Monitors ask all the time, and have to be answered when the audit log fails.
        if rpc.service() == Service::Health || rpc == Rpc::Status {
            return Ok(());
        }
        let Some(log) = audit::log() else {
            return Ok(());
        };
        let certificate = caller.peer.certificate.as_ref();
        let entry = log.begin(audit::Request {
            user: self.user(),
            certificate: certificate.map(|certificate| certificate.common_name.clone()),
            remote: caller.peer.address.to_string(),
            call: rpc.path(),
            keys: asked.keys(),
            content: asked.content(),
        })?;
        self.entry = entry.map(Box::new);
        Ok(())
    }

    /// The call was answered, or its stream opened.
    pub(crate) fn end(&mut self, answer: Result<&dyn Any, &EtcdError>) {
        if self.entry.is_none() && self.span.is_none() {
            return;
        }
        self.tell(&match answer {
            Ok(response) => success(response),
            Err(error) => Outcome {
                code: error.code(),
                error: Some(error),
                ..Outcome::OK
            },
        });
    }

    fn user(&self) -> Option<String> {
        self.context
            .user_of(self.caller)
            .map(|user| user.to_string())
    }

    fn tell(&mut self, outcome: &Outcome) {
        if let Some(entry) = self.entry.take() {
            entry.end(outcome, || self.user());
        }
        if let Some(span) = self.span.take() {
            span.end(outcome.code, outcome.error, self.steps);
        }
    }
}

impl Drop for Observed<'_> {
    fn drop(&mut self) {
        self.tell(&Outcome {
            code: Code::Canceled,
            ..Outcome::OK
        });
    }
}

/// The revision that a request for keys has made or read at.
pub(super) fn revision_of(response: &dyn Any) -> Option<i64> {
    macro_rules! header_of {
        ($($kind:ident)*) => {
            None$(.or_else(|| response.downcast_ref::<pb::$kind>()?.header))*
        };
    }
    let header =
        header_of!(RangeResponse PutResponse DeleteRangeResponse TxnResponse LeaseRevokeResponse);
    let header = header.or_else(|| response.downcast_ref::<List>()?.listing.fields.header);
    header.map(|header| header.revision)
}

fn success(response: &dyn Any) -> Outcome<'static> {
    let txn = response.downcast_ref::<pb::TxnResponse>();
    Outcome {
        revision: revision_of(response),
        succeeded: txn.map(|txn| txn.succeeded),
        ..Outcome::OK
    }
}
