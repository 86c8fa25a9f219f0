//! What an actix actor has to say to receive a message through a [`Port`](crate::Port), said once.

/// Implements `actix::Handler` for [`Delivery`](crate::Delivery)s: each line names a message, binds the actor, the
/// opened message and the context, and says what is done.
///
/// ```
/// # use rusd_messages::{Tick, receive};
/// struct Counter(u64);
/// impl actix::Actor for Counter {
///     type Context = actix::Context<Self>;
/// }
/// receive! { Counter:
///     Tick => |counter, tick, _context| counter.0 = tick.now_ms;
/// }
/// ```
///
/// With `ticking` before the actor's type, each message passes through [`timed`](crate::ticker::Ticking::timed), and
/// the messages of the ticker are received too.
#[macro_export]
macro_rules! receive {
    (ticking $actor:ty: $($message:ty => |$this:ident, $opened:ident, $context:ident| $body:expr;)*) => {
        $crate::receive! { $actor:
            $($message => |actor, $opened, context| {
                $crate::ticker::Ticking::timed(actor, context, |$this, $context| {
                    $body;
                })
            };)*
            $crate::Tick => |actor, tick, context| $crate::ticker::Ticking::tick(actor, tick.now_ms, context);
            $crate::ticker::StartTicking => |actor, start, context| {
                $crate::ticker::Ticking::start_ticking(actor, start, context)
            };
        }

        impl ::actix::Handler<$crate::ticker::TimerExpired> for $actor {
            type Result = ();

            fn handle(&mut self, _: $crate::ticker::TimerExpired, context: &mut ::actix::Context<Self>) {
                $crate::ticker::Ticking::timer_expired(self, context);
            }
        }
    };
    ($actor:ty: $($message:ty => |$this:ident, $opened:ident, $context:ident| $body:expr;)*) => {
        $(impl ::actix::Handler<$crate::Delivery<$message>> for $actor {
            type Result = ();

            #[allow(unused_variables)]
            fn handle(
                &mut self,
                delivery: $crate::Delivery<$message>,
                $context: &mut ::actix::Context<Self>,
            ) {
                let $this = self;
                let $opened = delivery.open();
                $body;
            }
        })*
    };
}
