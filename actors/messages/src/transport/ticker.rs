//! An actor's own timer. It leaves out the ticks at which the actor has nothing to do.
//!
//! - An actor is ticked before a message if its last tick is a period old. So its core never dates an input by an older
//!   time, however long it has slept.
//! - After each message and each tick, the actor says when its next tick is due, and the timer is set for that.
//! - An actor sleeps no longer than [`Ticking::SLEEP_MS_MAX`].
//!
//! Until it gets [`StartTicking`], an actor has only the [`Tick`](crate::Tick)s that are sent to it.

use crate::{Clock, Moment};
use actix::{Actor, AsyncContext, Context, Handler, Recipient};
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{self, Wake, Waker};
use std::time::Duration;
use tokio::time::{Sleep, sleep};

/// Makes an actor tick itself. See [`Mailbox::ticking`](crate::Mailbox::ticking).
#[derive(Debug)]
pub struct StartTicking {
    clock: Clock,
    owner: Weak<()>,
}

impl StartTicking {
    /// The ticks show `clock`, and end when `owner` is dropped.
    pub fn new(clock: Clock, owner: &Arc<()>) -> Self {
        let owner = Arc::downgrade(owner);
        Self { clock, owner }
    }
}

/// The actor's timer has expired.
#[derive(Debug)]
pub struct TimerExpired;

impl actix::Message for TimerExpired {
    type Result = ();
}

/// The timer is not a future of the actor, which would poll it at every message.
struct Notify(Recipient<TimerExpired>);

impl Wake for Notify {
    fn wake(self: Arc<Self>) {
        self.wake_ticker();
    }
}

impl Notify {
    /// The request budget leaves out this function by its name.
    fn wake_ticker(&self) {
        self.0.do_send(TimerExpired);
    }
}

/// The timer of a [`Ticking`] actor.
#[derive(Debug, Default)]
pub struct Ticker(Option<Timer>);

#[derive(Debug)]
struct Timer {
    source: StartTicking,
    ticked_ms: u64,
    /// `u64::MAX` while the timer is not set.
    expires_ms: u64,
    /// Only a tick postpones the timer. Otherwise each request would set it twice.
    may_postpone: bool,
    sleep: Pin<Box<Sleep>>,
    waker: Waker,
}

impl Timer {
    /// The request budget leaves out this function by its name.
    fn set_ticker(&mut self, at_ms: u64) {
        self.expires_ms = at_ms;
        let left_ms = at_ms.saturating_sub(self.source.clock.now_ms());
        self.sleep.set(sleep(Duration::from_millis(left_ms)));
        // Without a budget, tokio would wake at once instead of registering the timer.
        let expiry = pin!(tokio::task::unconstrained(self.sleep.as_mut()));
        let mut context = task::Context::from_waker(&self.waker);
        if expiry.poll(&mut context).is_ready() {
            self.waker.wake_by_ref();
        }
    }
}

/// An actor with a [`Ticker`]. Its messages are declared with `receive! { ticking Actor: ... }`.
pub trait Ticking: Actor<Context = Context<Self>> + Handler<TimerExpired> {
    /// The longest sleep. It bounds how late the actor notices what no message announces: a change of published state,
    /// or the time that has passed while the machine was suspended.
    const SLEEP_MS_MAX: u64 = 1_000;

    /// Its timer.
    fn ticker(&mut self) -> &mut Ticker;

    /// Time has come to `now_ms`.
    fn tick(&mut self, now_ms: u64, context: &mut Context<Self>);

    /// The earliest time at which a tick may do something. With a past time, such as 0, it is ticked once a period.
    fn next_tick_ms(&self) -> Option<u64>;

    /// The shortest time between two ticks.
    fn period_ms(&self) -> u64 {
        100
    }

    /// Where stall detection reads since when the actor's thread is waited for. While the actor sleeps, that is the
    /// time of its next tick.
    fn waited_for(&self) -> Option<&Moment> {
        None
    }

    /// Handles one input, with a tick before it if the last one is old, and sets the timer. Every input that can make a
    /// tick due must pass through here.
    fn timed(
        &mut self,
        context: &mut Context<Self>,
        input: impl FnOnce(&mut Self, &mut Context<Self>),
    ) {
        let period_ms = self.period_ms();
        if let Some(timer) = &self.ticker().0 {
            let now_ms = timer.source.clock.now_ms();
            let is_old = now_ms >= timer.ticked_ms + period_ms;
            publish(self, now_ms);
            if is_old {
                run_ticker(self, now_ms, context);
            }
        }
        input(self, context);
        let due_ms = self.next_tick_ms();
        let Some(timer) = &mut self.ticker().0 else {
            return;
        };
        let at_ms = wake_ms(timer.ticked_ms, due_ms, period_ms, Self::SLEEP_MS_MAX);
        let may_postpone = std::mem::take(&mut timer.may_postpone);
        if at_ms < timer.expires_ms || may_postpone && at_ms > timer.expires_ms {
            timer.set_ticker(at_ms);
        }
        let expires_ms = timer.expires_ms;
        publish(self, expires_ms);
    }

    /// Handles [`StartTicking`].
    fn start_ticking(&mut self, source: StartTicking, context: &mut Context<Self>) {
        let now_ms = source.clock.now_ms();
        self.ticker().0 = Some(Timer {
            source,
            ticked_ms: now_ms,
            expires_ms: u64::MAX,
            may_postpone: false,
            sleep: Box::pin(sleep(Duration::ZERO)),
            waker: Arc::new(Notify(context.address().recipient())).into(),
        });
        self.timed(context, |actor, context| actor.tick(now_ms, context));
    }

    /// Handles [`TimerExpired`].
    fn timer_expired(&mut self, context: &mut Context<Self>) {
        let timer = &mut self.ticker().0;
        timer.take_if(|timer| timer.source.owner.strong_count() == 0);
        if let Some(timer) = timer {
            timer.expires_ms = u64::MAX;
            self.timed(context, |_, _| {});
        }
    }
}

fn publish(actor: &impl Ticking, since_ms: u64) {
    if let Some(moment) = actor.waited_for() {
        moment.store(Some(since_ms));
    }
}

/// The request budget leaves out this function by its name.
fn run_ticker<A: Ticking>(actor: &mut A, now_ms: u64, context: &mut Context<A>) {
    if let Some(timer) = &mut actor.ticker().0 {
        (timer.ticked_ms, timer.may_postpone) = (now_ms, true);
    }
    actor.tick(now_ms, context);
}

/// The longest sleeps end at multiples of their length, so that the actors of one thread share a wake-up.
fn wake_ms(ticked_ms: u64, due_ms: Option<u64>, period_ms: u64, sleep_ms_max: u64) -> u64 {
    let latest_ms = (ticked_ms / sleep_ms_max + 1) * sleep_ms_max;
    due_ms
        .unwrap_or(u64::MAX)
        .min(latest_ms)
        .max(ticked_ms + period_ms)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{Mailbox, Reply, receive};

    #[test]
    fn a_sleep_lasts_until_the_deadline_within_its_bounds() {
        let wakes =
            [Some(0), Some(2_500), Some(9_000), None].map(|due| wake_ms(2_300, due, 10, 1_000));
        assert_eq!(wakes, [2_310, 2_500, 3_000, 3_000]);
    }

    /// Answers with the time of its last tick, once so many milliseconds have passed by its ticks.
    struct After(u64, Reply<u64>);

    #[derive(Default)]
    struct Sleeper {
        ticker: Ticker,
        now_ms: u64,
        due: Option<(u64, Reply<u64>)>,
        waited_for: Arc<Moment>,
    }

    impl Actor for Sleeper {
        type Context = Context<Self>;
    }

    impl Ticking for Sleeper {
        const SLEEP_MS_MAX: u64 = 3_600_000;

        fn ticker(&mut self) -> &mut Ticker {
            &mut self.ticker
        }

        fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
            self.now_ms = now_ms;
            if let Some((_, reply)) = self.due.take_if(|(due_ms, _)| *due_ms <= now_ms) {
                reply.send(now_ms);
            }
        }

        fn next_tick_ms(&self) -> Option<u64> {
            self.due.as_ref().map(|(due_ms, _)| *due_ms)
        }

        fn period_ms(&self) -> u64 {
            2
        }

        fn waited_for(&self) -> Option<&Moment> {
            Some(&self.waited_for)
        }
    }

    receive! { ticking Sleeper:
        After => |actor, after, context| actor.due = Some((actor.now_ms + after.0, after.1));
    }

    #[test]
    fn a_message_to_a_sleeping_actor_finds_the_current_time_and_ends_the_sleep() {
        actix::System::new().block_on(async {
            let (sleeper, clock, owner) = (Sleeper::default(), Clock::start(), Arc::default());
            let waited_for = sleeper.waited_for.clone();
            let mailbox = Mailbox::default().ticking(StartTicking::new(clock, &owner));
            let port = mailbox.port("sleeper_after", 1);
            mailbox.start(&actix::Arbiter::current(), sleeper);
            for after_ms in [30, 0, 1, 30] {
                let idle =
                    tokio::time::timeout(Duration::from_millis(20), std::future::pending::<()>());
                assert!(idle.await.is_err());
                let ((reply, pending), asked_ms) = (Reply::channel(), clock.now_ms());
                port.tell(After(after_ms, reply)).unwrap();
                let answered = tokio::time::timeout(Duration::from_secs(60), pending).await;
                assert!(answered.unwrap().unwrap() + 2 >= asked_ms + after_ms);
                assert_eq!(
                    waited_for.get(),
                    Some(Sleeper::SLEEP_MS_MAX),
                    "sleep is no stall"
                );
            }
        });
    }
}
