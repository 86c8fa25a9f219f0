//! The scheduler and the workers of the auth actor, for a program that needs passwords and no actor.

use crate::core::{Outcome, Task};
use crate::scheduler::Scheduler;
use crate::workers::{Work, spawn_workers};
use bytes::Bytes;
use parking_lot::Mutex;
use rusd_messages::auth::{Password, Source};
use rusd_messages::{Overload, Pending, Port, Reply};
use rusd_proto::EtcdError;
use std::sync::Arc;
use std::{fmt, io};

/// Hashes and verifies passwords. When too many wait, the client with the most is answered `TooManyRequests`. The
/// threads end when this is dropped.
pub struct Passwords(Arc<Pool>);

struct Pool {
    scheduler: Mutex<Scheduler<Work>>,
    workers: Port<Work>,
}

impl Passwords {
    /// Starts the threads. `cost` is that of new hashes, from 4 to 31.
    pub fn start(threads: usize, cost: u32) -> io::Result<Self> {
        Ok(Self(Arc::new(Pool {
            scheduler: Mutex::new(Scheduler::new(threads)),
            workers: spawn_workers(threads, cost)?,
        })))
    }

    /// A hash with a new salt.
    pub fn hash(&self, source: Source, password: &str) -> Result<Pending<Outcome>, EtcdError> {
        let password = Password::new(password);
        password.check_length()?;
        Ok(self.ask(source, Task::Hash(password)))
    }

    /// Gives `hash` back if it is that of the password, and else `AuthFailed`: without a hash that takes as long.
    pub fn verify(&self, source: Source, password: &str, hash: Option<Bytes>) -> Pending<Outcome> {
        self.ask(source, Task::Verify(Password::new(password), hash))
    }

    fn ask(&self, source: Source, task: Task) -> Pending<Outcome> {
        let (reply, pending) = Reply::channel();
        if let Some(displaced) = self.0.scheduler.lock().push(source, Work { task, reply }) {
            displaced.reply.send(Err(Overload::Logins.refuse()));
        }
        start_next(&self.0);
        pending
    }
}

fn start_next(pool: &Arc<Pool>) {
    let next = pool.scheduler.lock().start(|work| work.reply.is_wanted());
    let Some(Work { task, reply }) = next else {
        return;
    };
    let weak = Arc::downgrade(pool);
    let reply = reply.observed(move |_| {
        if let Some(pool) = weak.upgrade() {
            pool.scheduler.lock().finished();
            start_next(&pool);
        }
    });
    let _dropped_if_closed = pool.workers.deliver(Work { task, reply });
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_16_only_the_password_matches_its_hash() {
        let passwords = Passwords::start(1, 4).unwrap();
        let source = Source {
            address: None,
            connection: 1,
        };
        let hash = |password| passwords.hash(source, password)?.wait().unwrap();
        let verify = |password, hash| passwords.verify(source, password, hash);
        let right = hash("right").unwrap();
        assert!(right.starts_with(b"$2a$04$"));
        assert_ne!(hash("right").unwrap(), right, "no salt");
        let matched = verify("right", Some(right.clone())).wait();
        assert_eq!(matched, Ok(Ok(right.clone())));
        let hashes = [
            Some(right.slice(..30)),
            Some(right),
            Some(Bytes::new()),
            None,
        ];
        for queued in hashes.map(|hash| verify("", hash)) {
            assert_eq!(queued.wait(), Ok(Err(EtcdError::AuthFailed)));
        }
        assert_eq!(hash(&"x".repeat(73)), Err(EtcdError::PasswordTooLong));
    }
}
