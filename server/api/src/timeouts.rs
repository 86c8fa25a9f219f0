//! A timeout that costs nothing for a future that is ready at once.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Instant;
use tokio::task::coop::unconstrained;

/// Waits for `answer` until a deadline; None if that passes first. `deadline` is called once, when `answer` first
/// waits, and returns None for no deadline.
pub async fn until<F: Future + Unpin>(
    deadline: impl FnOnce() -> Option<Instant>,
    mut answer: F,
) -> Option<F::Output> {
    let mut deadline = Some(deadline);
    let mut timer = pin!(None);
    poll_fn(|context| {
        if let Poll::Ready(answer) = Pin::new(&mut answer).poll(context) {
            return Poll::Ready(Some(answer));
        }
        if let Some(at) = deadline.take().and_then(|deadline| deadline()) {
            // The timer must fire even if `answer` spends the task's whole budget in each poll.
            timer.set(Some(unconstrained(tokio::time::sleep_until(at.into()))));
        }
        match timer.as_mut().as_pin_mut() {
            Some(timer) => timer.poll(context).map(|()| None),
            None => Poll::Pending,
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn only_a_future_that_waits_gets_a_timer() {
        assert_eq!(until(|| panic!("it is ready"), ready(7)).await, Some(7));
        let at = tokio::time::Instant::now() + Duration::from_secs(3);
        assert_eq!(until(|| Some(at.into()), pending::<()>()).await, None);
        assert!(tokio::time::Instant::now() >= at);
        let endless = until(|| None, pending::<()>());
        let waited = tokio::time::timeout(Duration::from_secs(3600), endless).await;
        assert!(waited.is_err());
    }
}
