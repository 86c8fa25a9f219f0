//! The threads that run bcrypt. However many passwords are tried, they take these threads and no others.
#![allow(clippy::disallowed_methods)]

use crate::core::{Outcome, Task};
use crate::stored_hash;
use bytes::Bytes;
use rusd_messages::{Delivery, Port, Reply, fatal};
use rusd_proto::EtcdError;
use std::ops::Range;
use std::{io, thread};

/// A task for the next idle worker.
#[derive(Debug)]
pub struct Work {
    /// What to compute.
    pub task: Task,
    /// Gets the result.
    pub reply: Reply<Outcome>,
}

/// Starts up to so many threads as tasks arrive. They end when the port is dropped. `cost` is that of new hashes, from
/// 4 to 31.
pub fn spawn_workers(threads: usize, cost: u32) -> io::Result<Port<Work>> {
    let (port, queue) = Port::<Work>::to_thread("auth_workers", threads);
    spawn(0..threads, move || queue.recv().ok(), cost)?;
    Ok(port)
}

/// Starts the first of the threads with these numbers. With its first task, it starts the next.
fn spawn(
    mut numbers: Range<usize>,
    receive: impl Fn() -> Option<Delivery<Work>> + Clone + Send + 'static,
    cost: u32,
) -> io::Result<()> {
    let Some(number) = numbers.next() else {
        return Ok(());
    };
    let serve = move || {
        let mut has_next = false;
        while let Some(delivery) = receive() {
            has_next = has_next || spawn(numbers.clone(), receive.clone(), cost).is_ok();
            let Work { task, reply } = delivery.open();
            reply.send(match task {
                Task::Hash(password) => Ok(hash(password.as_bytes(), cost)),
                Task::Verify(password, stored) => {
                    verify(password.as_bytes(), stored.unwrap_or_default(), cost)
                }
            });
        }
    };
    let thread = thread::Builder::new().name(format!("password-{number}"));
    thread.spawn(serve).map(drop)
}

fn hash(password: &[u8], cost: u32) -> Bytes {
    match bcrypt::hash_with_salt(password, cost, rand::random()) {
        // The version that Go writes.
        Ok(hash) => hash.format_for_version(bcrypt::Version::TwoA).into(),
        Err(error) => fatal("hashing a password", &error),
    }
}

fn verify(password: &[u8], stored: Bytes, cost: u32) -> Outcome {
    let text = stored_hash::normalize(&stored).unwrap_or_default();
    let matches = bcrypt::verify(password, &text).unwrap_or_else(|_no_hash| {
        // The time must not reveal which users exist.
        std::hint::black_box(hash(password, cost));
        false
    });
    matches.then_some(stored).ok_or(EtcdError::AuthFailed)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_messages::auth::Password;

    #[test]
    fn a_16_only_the_password_matches_its_hash() {
        let workers = spawn_workers(1, 4).unwrap();
        let run = |task| {
            let (reply, outcome) = Reply::channel();
            assert!(workers.deliver(Work { task, reply }).is_ok());
            outcome.wait().unwrap()
        };
        let hash = || run(Task::Hash(Password::new("right"))).unwrap();
        let verify = |password, hash| run(Task::Verify(Password::new(password), hash));
        let right = hash();
        assert!(right.starts_with(b"$2a$04$"));
        assert_ne!(hash(), right, "no salt");
        assert_eq!(verify("right", Some(right.clone())), Ok(right.clone()));
        let truncated = right.slice(..30);
        for stored in [Some(truncated), Some(right), Some(Bytes::new()), None] {
            assert_eq!(verify("", stored), Err(EtcdError::AuthFailed));
        }
    }
}
