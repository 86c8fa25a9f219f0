//! The shell: messages to the core, its requests to the history reader, its numbers to the metrics.

use crate::burst::Burst;
use crate::hub::{Counts, Hub};
use crate::metrics;
use actix::{Actor, AsyncContext, Context, Handler};
use rusd_messages::reader::History;
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::watch::{
    CloseStream, Committed, Compacted, FromStream, HistoryPage, Lagged, OpenStream, SinkReady,
    WakeStreams, WatchDemand,
};
use rusd_messages::{Port, Refused, Stop, receive};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::task::Waker;

/// What the watch hub sends to.
#[derive(Clone, Debug)]
pub struct Links {
    /// The reader of history.
    pub history: Port<History>,
    /// The runtime of the streams, which wakes several of them together.
    pub wake: Port<WakeStreams>,
    /// What the hub wants to be told. The state machine reads it.
    pub demand: Arc<WatchDemand>,
}

/// The actor.
#[derive(Debug)]
pub struct Watch {
    ticker: Ticker,
    hub: Hub,
    links: Links,
    /// Its own port for the pages that it asks for.
    page: Port<HistoryPage>,
    random: RandomState,
    published: Counts,
    /// A [`Continue`] is on its way to this actor.
    continuing: bool,
    burst: Burst,
    stopped: bool,
}

/// Goes on with what is left when the queued messages have had their turn.
struct Continue;

impl actix::Message for Continue {
    type Result = ();
}

impl Actor for Watch {
    type Context = Context<Self>;
}

impl Watch {
    pub(crate) fn new(
        hub: Hub,
        links: Links,
        page: Port<HistoryPage>,
        random: RandomState,
    ) -> Self {
        Self {
            ticker: Ticker::default(),
            hub,
            links,
            page,
            random,
            published: Counts::default(),
            continuing: false,
            burst: Burst::default(),
            stopped: false,
        }
    }

    fn input(&mut self, context: &mut Context<Self>, give: impl FnOnce(&mut Hub)) {
        give(&mut self.hub);
        self.turn(context);
    }

    /// After every message: feeds, flushes, asks, publishes, and comes back if there is more.
    fn turn(&mut self, context: &mut Context<Self>) {
        // Before a client learns that its watch exists: what it does next should find it counted.
        self.links
            .demand
            .set(self.hub.streams(), self.hub.previous_wanted());
        if self.burst.message(self.hub.has_pending()) {
            self.hub.pass_on();
        }
        self.hub.turn();
        self.wake_streams();
        self.ask_for_history();
        let counts = self.hub.counts();
        if counts != self.published {
            metrics::publish(&self.published, &counts);
            self.published = counts;
        }
        if !self.continuing && (self.hub.has_pending() || self.hub.has_more()) {
            self.continuing = true;
            context.notify(Continue);
        }
    }

    fn wake_streams(&mut self) {
        let mut wakers = self.hub.wakers();
        if wakers.len() > 1 {
            match self.links.wake.deliver(WakeStreams { wakers }) {
                Ok(()) => return,
                Err(Refused::Full(unsent) | Refused::Closed(unsent)) => wakers = unsent.wakers,
            }
        }
        wakers.into_iter().for_each(Waker::wake);
    }

    fn ask_for_history(&mut self) {
        let Some(request) = self.hub.history_request() else {
            return;
        };
        self.links.demand.set_history_keys(self.hub.history_keys());
        let told = self.links.history.tell(History {
            token: request.token,
            from_revision: request.from_revision,
            through_revision: request.through_revision,
            max_bytes: request.max_bytes,
            with_previous: request.with_previous,
            reply: self.page.clone(),
        });
        if let Err(refused) = told {
            tracing::debug!(?refused, "failed to request watch history");
            self.hub.history_refused(request.token);
        }
    }
}

impl Handler<Continue> for Watch {
    type Result = ();

    fn handle(&mut self, _: Continue, context: &mut Context<Self>) {
        self.continuing = false;
        self.timed(context, |watch, context| watch.input(context, Hub::pass_on));
    }
}

impl Watch {
    fn open(&mut self, OpenStream { stream, sink }: OpenStream) {
        // After the end a sink is dropped at once, which ends its stream.
        if self.stopped {
            return;
        }
        if self.hub.streams() == 0 {
            self.hub.lagged(self.links.demand.first_stream());
        }
        self.hub.open(stream, sink, self.random.hash_one(stream.0));
    }
}

impl Ticking for Watch {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, context: &mut Context<Self>) {
        let timer = metrics::PROGRESS_SECONDS.start_timer();
        match self.hub.tick(now_ms) {
            0 => _ = timer.stop_and_discard(),
            _ => _ = timer.stop_and_record(),
        }
        self.turn(context);
        metrics::publish_waiting(self.hub.waiting_events());
    }

    fn next_tick_ms(&self) -> Option<u64> {
        self.hub.next_tick_ms()
    }
}

receive! { ticking Watch:
    // They are passed on when the mailbox is empty, so that a burst is sent together.
    Committed => |watch, committed, context| watch.input(context, |hub| hub.committed(committed.revisions));
    OpenStream => |watch, open, context| { watch.open(open); watch.turn(context) };
    FromStream => |watch, from, context| watch.input(context, |hub| hub.request(from.stream, from.request));
    SinkReady => |watch, ready, context| watch.input(context, |hub| hub.sink_ready(ready.stream));
    CloseStream => |watch, close, context| watch.input(context, |hub| hub.close(close.stream));
    Lagged => |watch, lagged, context| {
        let demand = &watch.links.demand;
        let (span, hold) = (demand.span(lagged.through), demand.holds().claim(lagged.through));
        watch.input(context, |hub| hub.lagged_holding(lagged.through, span, hold.as_ref())) };
    Compacted => |watch, compacted, context| watch.input(context, |hub| hub.compacted(compacted.revision));
    HistoryPage => |watch, page, context| watch.input(context, |hub| hub.history_page(page.token, page.result));
    Stop => |watch, stop, context| {
        watch.stopped = true;
        watch.hub.close_all();
        watch.turn(context);
        stop.reply.send(());
    };
}
