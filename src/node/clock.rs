//! Starts the ticks. Most actors tick themselves (`rusd_messages::ticker`). A thread ticks those that have work at
//! every tick.

use rusd_messages::ticker::StartTicking;
use rusd_messages::{Clock, Port, Tick};
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The shortest pause of the thread.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// Ticks of actors that count in tenths of seconds.
pub const COARSE_TICK: Duration = Duration::from_millis(100);

/// Has the actors tick themselves, until `owner` is dropped.
pub fn start_tickers(clock: Clock, tickers: &[Port<StartTicking>], owner: &Arc<()>) {
    for ticker in tickers {
        let _stopped = ticker.deliver(StartTicking::new(clock, owner));
    }
}

/// Ticks each port at its interval, from one thread, until the returned sender is dropped.
pub fn start(clock: Clock, ports: Vec<(Duration, Port<Tick>)>) -> io::Result<flume::Sender<()>> {
    let (keep_running, ended) = flume::bounded::<()>(0);
    std::thread::Builder::new()
        .name("clock".to_owned())
        .spawn(move || {
            let mut next_ms = vec![0_u64; ports.len()];
            while let Some(first_ms) = next_ms.iter().min() {
                let pause = Duration::from_millis(first_ms.saturating_sub(clock.now_ms()));
                if ended.recv_timeout(pause.max(PAUSE_MIN)) != Err(flume::RecvTimeoutError::Timeout)
                {
                    return;
                }
                let now_ms = clock.now_ms();
                for ((interval, port), next_ms) in ports.iter().zip(&mut next_ms) {
                    if now_ms >= *next_ms {
                        *next_ms = now_ms + super::millis(*interval);
                        // A full port has a tick already; a closed one is stopping.
                        let _coalesced = port.tell(Tick { now_ms });
                    }
                }
            }
        })?;
    Ok(keep_running)
}

/// The wall clock, in milliseconds since the epoch; 0 if it is set before that.
pub fn unix_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
}
