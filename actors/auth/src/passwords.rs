//! The threads that run bcrypt. However many passwords are tried, they take these threads and no others.
#![allow(clippy::disallowed_methods)]

use crate::fair_queue::FairQueue;
use crate::stored_hash;
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use rusd_messages::{Pending, Reply, fatal};
use rusd_proto::EtcdError;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::{fmt, io, thread};

/// Passwords that may wait: a large fleet logs in all at once after a restart.
const WAITING_MAX: usize = 1024;
/// What bcrypt looks at.
const PASSWORD_BYTES_MAX: usize = 72;

/// Where a password comes from.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    /// None on a unix socket.
    pub address: Option<IpAddr>,
    /// Differs between connections that are open.
    pub connection: u64,
}

impl Source {
    /// With IPv6 a host is free to choose the lower half of its address.
    fn host(self) -> Option<IpAddr> {
        Some(match self.address?.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        })
    }
}

enum Task {
    Hash,
    Verify(Option<Bytes>),
}

/// The hash of the password, or why there is none.
type Outcome = Result<Bytes, EtcdError>;

struct Job {
    task: Task,
    password: Vec<u8>,
    reply: Reply<Outcome>,
}

struct Pool {
    /// None once the threads are to end.
    jobs: Mutex<Option<FairQueue<Option<IpAddr>, Job>>>,
    changed: Condvar,
    cost: u32,
}

/// Hashes and verifies passwords. Whoever has most waiting when there are too many is answered `TooManyRequests`. The
/// threads end with it.
pub struct Passwords(Arc<Pool>);

impl Passwords {
    /// Starts the threads. `cost` is that of new hashes, from 4 to 31.
    pub fn start(threads: usize, cost: u32) -> io::Result<Self> {
        let passwords = Self(Arc::new(Pool {
            jobs: Mutex::new(Some(FairQueue::new(WAITING_MAX))),
            changed: Condvar::new(),
            cost,
        }));
        for number in 0..threads {
            let pool = passwords.0.clone();
            let thread = thread::Builder::new().name(format!("password-{number}"));
            thread.spawn(move || pool.work())?;
        }
        Ok(passwords)
    }

    /// A hash with a new salt.
    pub fn hash(&self, source: Source, password: &str) -> Result<Pending<Outcome>, EtcdError> {
        match password.len() > PASSWORD_BYTES_MAX {
            true => Err(EtcdError::PasswordTooLong),
            false => Ok(self.ask(source, password, Task::Hash)),
        }
    }

    /// Gives `hash` back if it is that of the password, and else `AuthFailed`: without a hash that takes as long.
    pub fn verify(&self, source: Source, password: &str, hash: Option<Bytes>) -> Pending<Outcome> {
        self.ask(source, password, Task::Verify(hash))
    }

    fn ask(&self, source: Source, password: &str, task: Task) -> Pending<Outcome> {
        let (reply, pending) = Reply::channel();
        let password = password.bytes().take(PASSWORD_BYTES_MAX).collect();
        let job = Job {
            task,
            password,
            reply,
        };
        if let Some(jobs) = &mut *self.0.jobs.lock()
            && let Some(displaced) = jobs.push(source.host(), source.connection, job)
        {
            displaced.reply.send(Err(EtcdError::TooManyRequests));
        }
        self.0.changed.notify_one();
        pending
    }
}

impl Drop for Passwords {
    fn drop(&mut self) {
        *self.0.jobs.lock() = None;
        self.0.changed.notify_all();
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}

impl Pool {
    fn work(&self) {
        while let Some(job) = self.next() {
            job.reply.send(match job.task {
                Task::Hash => Ok(self.hash(&job.password)),
                Task::Verify(hash) => self.verify(&job.password, hash.unwrap_or_default()),
            });
        }
    }

    /// The next job that somebody still waits for.
    fn next(&self) -> Option<Job> {
        let mut jobs = self.jobs.lock();
        loop {
            match jobs.as_mut()?.pop() {
                Some(job) if job.reply.is_wanted() => return Some(job),
                Some(_) => {}
                None => self.changed.wait(&mut jobs),
            }
        }
    }

    fn hash(&self, password: &[u8]) -> Bytes {
        match bcrypt::hash_with_salt(password, self.cost, rand::random()) {
            // The version that Go writes.
            Ok(hash) => hash.format_for_version(bcrypt::Version::TwoA).into(),
            Err(error) => fatal("hashing a password", &error),
        }
    }

    fn verify(&self, password: &[u8], hash: Bytes) -> Outcome {
        let text = stored_hash::normalize(&hash).unwrap_or_default();
        let matches = bcrypt::verify(password, &text).unwrap_or_else(|_no_hash| {
            // The time must not tell which users exist.
            std::hint::black_box(self.hash(password));
            false
        });
        matches.then_some(hash).ok_or(EtcdError::AuthFailed)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn from(address: &str) -> Source {
        Source {
            address: Some(address.parse().unwrap()),
            connection: 1,
        }
    }

    #[test]
    fn a_16_only_the_password_matches_its_hash() {
        let (passwords, source) = (Passwords::start(1, 4).unwrap(), from("::1"));
        let hash = |password| passwords.hash(source, password)?.wait().unwrap();
        let verify = |password, hash| passwords.verify(source, password, hash).wait().unwrap();
        let right = hash("right").unwrap();
        assert!(right.starts_with(b"$2a$04$"));
        assert_ne!(hash("right").unwrap(), right, "no salt");
        assert_eq!(verify("right", Some(right.clone())), Ok(right.clone()));
        for hash in [
            Some(right.slice(..30)),
            Some(right),
            Some(Bytes::new()),
            None,
        ] {
            assert_eq!(verify("", hash), Err(EtcdError::AuthFailed));
        }
        assert_eq!(hash(&"x".repeat(73)), Err(EtcdError::PasswordTooLong));
    }

    /// The test stands in for the threads, and sees what they would be given.
    #[test]
    fn a_03_a_flood_is_bounded_and_another_host_is_next() {
        let passwords = Passwords::start(0, 4).unwrap();
        drop(passwords.verify(from("192.0.2.9"), "abandoned", None));
        let guess = |n| passwords.verify(from(&format!("2001:db8::{n:x}")), "guess", None);
        let mut flood: Vec<_> = (0..2 * WAITING_MAX).map(guess).collect();
        let mut honest = passwords.verify(from("192.0.2.1"), "honest", None);
        flood.retain_mut(|guess| !matches!(guess.now(), Some(Ok(Err(EtcdError::TooManyRequests)))));
        assert_eq!(flood.len(), WAITING_MAX - 2);
        assert!(honest.now().is_none());
        assert_eq!(passwords.0.next().unwrap().password, b"guess");
        assert_eq!(passwords.0.next().unwrap().password, b"honest");
    }
}
