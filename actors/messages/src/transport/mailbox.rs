//! An actor's queue, which exists before the actor does.
//!
//! Actors send to each other in cycles. So the node first creates every mailbox with its ports, and then starts each
//! actor with all its links. An actor's crate has one function for each step, `mailbox` and `start`.

use super::port::{Delivery, Port};
use super::ticker::StartTicking;
use actix::dev::channel::{AddressReceiver, channel};
use actix::{Actor, Addr, ArbiterHandle, Context, Handler};
use std::fmt;

/// actix does not apply its capacity to `do_send`. Each port has its own bound.
const ACTIX_CAPACITY: usize = 16;

/// The queue of an actor that has not started. Messages wait in it, in order. Dropping it closes its ports.
///
/// ```
/// # use rusd_messages::{Mailbox, Port, Tick, receive};
/// struct Relay(Port<Tick>);
/// impl actix::Actor for Relay {
///     type Context = actix::Context<Self>;
/// }
/// receive! { Relay:
///     Tick => |relay, tick, _context| drop(relay.0.tell(tick));
/// }
/// fn start_ring(arbiter: &actix::ArbiterHandle) {
///     let (first, second) = (Mailbox::default(), Mailbox::default());
///     let (to_first, to_second) = (first.port("first", 1), second.port("second", 1));
///     first.start(arbiter, Relay(to_second));
///     second.start(arbiter, Relay(to_first));
/// }
/// ```
pub struct Mailbox<A: Actor> {
    address: Addr<A>,
    queue: AddressReceiver<A>,
}

impl<A: Actor> Default for Mailbox<A> {
    fn default() -> Self {
        let (sender, queue) = channel(ACTIX_CAPACITY);
        let address = Addr::new(sender);
        Self { address, queue }
    }
}

impl<A: Actor> fmt::Debug for Mailbox<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").finish_non_exhaustive()
    }
}

impl<A: Actor<Context = Context<A>>> Mailbox<A> {
    /// A port for at most `bound` messages. `name` labels its gauge and its refusal counter.
    pub fn port<M: Send + 'static>(&self, name: &'static str, bound: usize) -> Port<M>
    where
        A: Handler<Delivery<M>>,
    {
        self.port_with_bytes(name, bound, usize::MAX)
    }

    /// A port for messages that hold memory. Those queued have `bytes_max` or a little more.
    pub fn port_with_bytes<M: Send + 'static>(
        &self,
        name: &'static str,
        bound: usize,
        bytes_max: usize,
    ) -> Port<M>
    where
        A: Handler<Delivery<M>>,
    {
        Port::to_actor(name, bound, bytes_max, self.address.clone().recipient())
    }

    /// Has the actor tick itself once it runs. Otherwise it has only the [`Tick`](crate::Tick)s that a test sends.
    #[must_use]
    pub fn ticking(self, start: StartTicking) -> Self
    where
        A: Handler<Delivery<StartTicking>>,
    {
        let _is_open = self.port("start_ticking", 1).deliver(start);
        self
    }

    /// Runs the actor on `arbiter`. Its [`started`](Actor::started) comes before the first message.
    pub fn start(self, arbiter: &ArbiterHandle, actor: A)
    where
        A: Send,
    {
        arbiter.spawn_fn(move || drop(Context::with_receiver(self.queue).run(actor)));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{Refused, Reply, receive};

    /// Records 0 when it starts, and then each number.
    struct Recorder(Vec<u8>);

    impl Actor for Recorder {
        type Context = Context<Self>;

        fn started(&mut self, _: &mut Context<Self>) {
            self.0.push(0);
        }
    }

    receive! { Recorder:
        u8 => |actor, number, context| actor.0.push(number);
        Reply<Vec<u8>> => |actor, reply, context| reply.send(actor.0.clone());
    }

    #[test]
    fn early_messages_wait_in_order_and_within_their_bound() {
        actix::System::new().block_on(async {
            let mailbox = Mailbox::default();
            let (numbers, reads) = (mailbox.port("numbers", 40), mailbox.port("reads", 1));
            (1..=40_u8).for_each(|number| numbers.tell(number).unwrap());
            assert!(matches!(numbers.tell(41), Err(Refused::Full(41))));
            let (reply, recorded) = Reply::<Vec<u8>>::channel();
            reads.tell(reply).unwrap();
            mailbox.start(&actix::Arbiter::current(), Recorder(Vec::new()));
            assert_eq!(recorded.await.unwrap(), Vec::from_iter(0..=40));
        });
    }

    #[test]
    fn a_mailbox_that_is_dropped_closes_its_ports_and_drops_its_replies() {
        let mailbox = Mailbox::<Recorder>::default();
        let (numbers, reads) = (mailbox.port("numbers", 1), mailbox.port("reads", 1));
        let (reply, mut recorded) = Reply::<Vec<u8>>::channel();
        reads.tell(reply).unwrap();
        drop(mailbox);
        assert!(matches!(numbers.tell(1_u8), Err(Refused::Closed(1))));
        assert_eq!(recorded.now(), Some(Err(crate::Dropped)));
    }
}
