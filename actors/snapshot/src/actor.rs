//! The shell: it passes messages to the cores, and their effects to the links.

use crate::{Pins, Receiver, Sender, Timeouts};
use actix::{Actor, ActorContext, Context};
use rusd_messages::peers::SendSnapshot;
use rusd_messages::snapshot::{
    AcceptImage, Attempted, CatchUp, FindPin, PageRead, Progress, Rescue, StartFetch, StartSend,
};
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::vetting::PeerInput;
use rusd_messages::{Port, RaftStatus, Stop, receive};
use rusd_state::snapshot::Pin;
use std::sync::Arc;

/// What the snapshot actor sends to. The number of transfers bounds these messages.
#[derive(Clone, Debug)]
pub struct Links {
    /// Raft, for the result of an outgoing transfer.
    pub report: Port<PeerInput>,
    /// The transport, to start an outgoing transfer.
    pub send: Port<StartSend>,
    /// The transport, to start an incoming transfer.
    pub fetch: Port<StartFetch>,
}

/// The actor.
pub struct Snapshots {
    ticker: Ticker,
    sender: Sender,
    pins: Pins<Arc<Pin>>,
    receiver: Receiver,
    links: Links,
}

impl Actor for Snapshots {
    type Context = Context<Self>;
}

impl Snapshots {
    pub(crate) fn new(raft: Arc<RaftStatus>, links: Links) -> Self {
        let timeouts = Timeouts::default();
        Self {
            ticker: Ticker::default(),
            sender: Sender::new(timeouts),
            pins: Pins::new(timeouts),
            receiver: Receiver::new(timeouts, raft),
            links,
        }
    }

    fn report(&mut self) {
        for (member, event) in self.sender.reports() {
            let _stopping = self.links.report.deliver(PeerInput::Event(member, event));
        }
    }
}

impl Ticking for Snapshots {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.pins.tick(now_ms);
        self.receiver.tick(now_ms);
        self.sender.tick(now_ms);
        self.report();
    }

    fn next_tick_ms(&self) -> Option<u64> {
        [
            self.pins.next_tick_ms(),
            self.receiver.next_tick_ms(),
            self.sender.next_tick_ms(),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

receive! { ticking Snapshots:
    SendSnapshot => |actor, wanted, context| {
        let start = actor.sender.send(wanted);
        let _stopping = actor.links.send.deliver(start);
    };
    Attempted => |actor, attempted, context| {
        if let Some(member) = actor.sender.refuser(&attempted) {
            actor.pins.release(member);
        }
        actor.sender.attempted(attempted);
        actor.report();
    };
    FindPin<Arc<Pin>> => |actor, request, context| actor.pins.find(request);
    PageRead<Arc<Pin>> => |actor, read, context| actor.pins.page_read(read);
    CatchUp => |actor, request, context| {
        if let Some(start) = actor.receiver.catch_up(request) {
            let _stopping = actor.links.fetch.deliver(start);
        }
    };
    AcceptImage => |actor, request, context| actor.receiver.accept_image(request);
    Rescue => |actor, request, context| actor.receiver.rescue(request);
    Progress => |actor, progress, context| actor.receiver.progress(progress);
    Stop => |actor, stop, context| {
        stop.reply.send(());
        context.stop();
    };
}
