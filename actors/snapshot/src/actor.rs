//! The shell: it passes messages to the cores, and their effects to the links.

mod ticking;

use crate::start::Links;
use crate::{Pins, Receiver, Sender, Timeouts};
use actix::{Actor, ActorContext, Context, Handler};
use rusd_messages::peers::SendSnapshot;
use rusd_messages::snapshot::{
    AcceptImage, Attempted, CatchUp, FindPin, PageRead, Progress, Rescue,
};
use rusd_messages::ticker::Ticker;
use rusd_messages::{Port, RaftStatus, Stop, receive};
use rusd_state::snapshot::Pin;
use std::sync::Arc;

pub(crate) struct Snapshots {
    ticker: Ticker,
    sender: Sender,
    pins: Pins<Arc<Pin>>,
    receiver: Receiver,
    links: Option<Links>,
}

impl Actor for Snapshots {
    type Context = Context<Self>;
}

pub(crate) struct Connect(pub(crate) Links);

impl actix::Message for Connect {
    type Result = ();
}

impl Handler<Connect> for Snapshots {
    type Result = ();

    fn handle(&mut self, Connect(links): Connect, _: &mut Context<Self>) {
        self.links = Some(links);
    }
}

impl Snapshots {
    pub(crate) fn new(raft: Arc<RaftStatus>) -> Self {
        let timeouts = Timeouts::default();
        Self {
            ticker: Ticker::default(),
            sender: Sender::new(timeouts),
            pins: Pins::new(timeouts),
            receiver: Receiver::new(timeouts, raft),
            links: None,
        }
    }

    /// The number of transfers bounds these messages. A link is closed only when the member stops.
    fn deliver<M: Send + 'static>(&self, link: fn(&Links) -> &Port<M>, message: M) {
        if let Some(links) = &self.links {
            let _stopping = link(links).deliver(message);
        }
    }

    fn report(&mut self) {
        for report in self.sender.reports() {
            self.deliver(|links| &links.report, report);
        }
    }
}

receive! { ticking Snapshots:
    SendSnapshot => |actor, wanted, context| {
        let start = actor.sender.send(wanted);
        actor.deliver(|links| &links.send, start);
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
            actor.deliver(|links| &links.fetch, start);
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
