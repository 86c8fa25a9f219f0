//! Whether the caller of a stream may still read what it watches (W-08).
//!
//! Each response is checked after it has left the hub's queue. Users and roles are published before the keys of the
//! same entries, so a response with a write from after a withdrawal always finds that withdrawal.

use crate::auth::{Authorizer, access_changed};
use crate::{Caller, Context};
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_messages::watch::{Content, Response};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::WatchCreateRequest;
use rusd_state::auth::{Access, Rights};
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The keys of a watch. The default stands for all keys.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct Range {
    key: Box<[u8]>,
    end: Box<[u8]>,
}

impl Range {
    fn is_readable(&self, may: &Rights<'_>) -> Result<(), EtcdError> {
        match *self == Self::default() {
            true => may_watch(may, b"\0", b"\0"),
            false => may_watch(may, &self.key, &self.end),
        }
    }
}

/// The permission that a watch needs.
pub(super) fn may_watch(may: &Rights<'_>, key: &[u8], end: &[u8]) -> Result<(), EtcdError> {
    may.range(Access::Read, watched_key(key), end)
}

fn watched_key(key: &[u8]) -> &[u8] {
    if key.is_empty() { b"\0" } else { key }
}

/// The ranges of all streams. Each is held once, as in the hub, so the hub's limit on watches bounds them.
#[derive(Debug, Default)]
pub(super) struct Ranges(Mutex<HashSet<Arc<Range>>>);

impl Ranges {
    fn share(&self, range: Range) -> Arc<Range> {
        let mut all = lock(&self.0);
        all.get(&range).cloned().unwrap_or_else(|| {
            let range = Arc::new(range);
            all.insert(range.clone());
            range
        })
    }

    fn release(&self, range: Arc<Range>) {
        let mut all = lock(&self.0);
        // The set and the argument hold it.
        if Arc::strong_count(&range) == 2 {
            all.remove(&range);
        }
        // Under the lock, so that the next release finds the right count.
        drop(range);
    }
}

/// What both sides of a stream know of its access.
#[derive(Debug)]
pub(super) struct Permit {
    context: Arc<Context>,
    ranges: Arc<Ranges>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    caller: Caller,
    /// [`Authorizer::withdrawals`] at the last check.
    withdrawals: u64,
    /// [`SimpleTokens::sign_outs`] as far as a proxy knows them, and the response side that tells it of the next one.
    sign_outs: u64,
    teller: Option<Waker>,
    /// The create requests that the hub has yet to answer, in order. The stream's credits bound them.
    creating: VecDeque<Arc<Range>>,
    watches: HashMap<i64, Arc<Range>>,
}

impl Permit {
    pub(super) fn new(context: Arc<Context>, ranges: Arc<Ranges>, caller: Caller) -> Self {
        let auth = Authorizer::of(&context);
        let state = Mutex::new(State {
            withdrawals: auth.withdrawals(&caller),
            sign_outs: auth.simple_tokens().map_or(0, SimpleTokens::sign_outs),
            teller: None,
            caller,
            creating: VecDeque::new(),
            watches: HashMap::new(),
        });
        Self {
            context,
            ranges,
            state,
        }
    }

    /// Remembers the user of a caller that has just been authorized.
    pub(super) fn prove(&self) -> Result<(), EtcdError> {
        Authorizer::of(&self.context).prove(&mut lock(&self.state).caller)
    }

    /// Notes a create request that goes to the hub. None stands for one that was refused.
    pub(super) fn creating(&self, request: Option<&WatchCreateRequest>) {
        let mut state = lock(&self.state);
        // A caller without credentials loses every range at once, so its keys need no copy.
        let request = request.filter(|_| state.caller.has_credentials());
        let range = request.map_or_else(Range::default, |it| Range {
            key: watched_key(&it.key).into(),
            end: it.range_end[..].into(),
        });
        state.creating.push_back(self.ranges.share(range));
    }

    /// Fails if the stream must end instead of sending this response.
    pub(super) fn admit(&self, response: &Response) -> Result<(), EtcdError> {
        let mut state = lock(&self.state);
        let ended = match response.content {
            Content::Refused(_) => state.creating.pop_front(),
            Content::Canceled | Content::Compacted { .. } => {
                state.watches.remove(&response.watch_id)
            }
            Content::Created => return self.admit_new(&mut state, response.watch_id),
            Content::Events { .. } | Content::Progress | Content::ProgressOfAll => None,
        };
        ended.into_iter().for_each(|it| self.ranges.release(it));
        self.check(&mut state)
    }

    /// The permission may have been withdrawn since the request was authorized.
    fn admit_new(&self, state: &mut State, watch_id: i64) -> Result<(), EtcdError> {
        self.check(state)?;
        let range = state.creating.pop_front().unwrap_or_default();
        let verdict = Authorizer::of(&self.context)
            .check_again(&mut state.caller, |may| range.is_readable(may));
        let replaced = state.watches.insert(watch_id, range);
        replaced.into_iter().for_each(|it| self.ranges.release(it));
        verdict.map_err(|_| access_changed())
    }

    /// The numbers of the tokens whose sign-out a proxy must learn before its next response. The next one wakes
    /// `teller`. Fails if the stream must end, because this member does not know them all.
    pub(super) fn untold_sign_outs(&self, teller: &Waker) -> Result<Vec<u64>, EtcdError> {
        let Some(tokens) = Authorizer::of(&self.context).simple_tokens() else {
            return Ok(Vec::new());
        };
        let mut state = lock(&self.state);
        state.teller = Some(teller.clone());
        let count = tokens.sign_outs();
        // The proxy checks the watchers of a later watch after it is created.
        if count == state.sign_outs || state.watches.is_empty() {
            state.sign_outs = count;
            return Ok(Vec::new());
        }
        let numbers = tokens.signed_out_since(state.sign_outs);
        let numbers = numbers.ok_or_else(access_changed)?;
        state.sign_outs += numbers.len() as u64;
        Ok(numbers)
    }

    /// Resolves when the stream must end. It serves idle streams, which [`admit`](Self::admit) does not see.
    pub(super) async fn until_withdrawn(&self) -> EtcdError {
        let check = || {
            let mut state = lock(&self.state);
            state.teller.take().into_iter().for_each(Waker::wake);
            self.check(&mut state)
        };
        Authorizer::of(&self.context).until_denied(check).await
    }

    /// A failure leaves `state.withdrawals` behind, so that the other side of the stream fails too.
    fn check(&self, state: &mut State) -> Result<(), EtcdError> {
        let (auth, caller) = (Authorizer::of(&self.context), &mut state.caller);
        let withdrawals = auth.withdrawals(caller);
        let is_signed_out = (caller.proven_user.as_ref()).is_some_and(|it| it.is_signed_out());
        if withdrawals == state.withdrawals && !is_signed_out {
            return Ok(());
        }
        if !state.watches.is_empty() {
            let mut watches = state.watches.values();
            let rule = |may: &Rights<'_>| watches.try_for_each(|it| it.is_readable(may));
            // Only a proxy knows whom it passes the events to. It checks them when it resumes.
            if caller.shares_events || auth.check_again(caller, rule).is_err() {
                return Err(access_changed());
            }
        }
        state.withdrawals = withdrawals;
        Ok(())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let state = &mut *lock(&self.state);
        let watches = state.watches.drain().map(|(_, range)| range);
        (watches.chain(state.creating.drain(..))).for_each(|it| self.ranges.release(it));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_held_once_and_only_while_it_is_watched() {
        let ranges = Ranges::default();
        let [first, second] = [(); 2].map(|()| ranges.share(Range::default()));
        assert!(Arc::ptr_eq(&first, &second));
        ranges.release(first);
        assert_eq!(lock(&ranges.0).len(), 1);
        ranges.release(second);
        assert_eq!(lock(&ranges.0).len(), 0);
    }
}
