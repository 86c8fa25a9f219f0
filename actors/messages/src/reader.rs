//! What a reader receives: reads too large for a gRPC thread.

use crate::watch::HistoryPage;
use crate::{Port, Reply};
use rusd_proto::EtcdError;
use std::fmt;

/// For whom something is read: each has its turn. A connection is one, however many calls come on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReaderId(pub u64);

/// What has become of a read after a slice of work.
#[derive(Debug)]
pub enum Slice<T> {
    /// It is done.
    Done(Result<T, EtcdError>),
    /// It is to go on.
    More {
        /// The memory that it has taken so far.
        held_bytes: u64,
    },
}

/// A read that is done in slices, between which others have their turns. If nobody waits for its answer any more, it is
/// given up, or not even begun.
pub struct Read {
    /// Whose turn it takes.
    pub reader: ReaderId,
    client: u64,
    work: Box<dyn Work>,
}

impl Read {
    /// `slice` does as much as the nominal nanoseconds that it is given allow, and is called until it is done.
    pub fn new<T: Send + 'static>(
        reader: ReaderId,
        reply: Reply<Result<T, EtcdError>>,
        slice: impl FnMut(u64) -> Slice<T> + Send + 'static,
    ) -> Self {
        let reply = Some(reply);
        Self {
            reader,
            client: u64::MAX,
            work: Box::new(Answering { reply, slice }),
        }
    }

    /// Names the client whose turns the reader shares. All reads without one count as a single client.
    pub fn for_client(self, client: u64) -> Self {
        Self { client, ..self }
    }

    /// The client that its reader belongs to.
    pub fn client(&self) -> u64 {
        self.client
    }

    /// Whether somebody still waits for the answer.
    pub fn is_wanted(&self) -> bool {
        self.work.is_wanted()
    }

    /// Goes on for a slice. The memory that it holds afterwards; None when it is done and answered.
    pub fn go_on(&mut self, budget_ns: u64) -> Option<u64> {
        self.work.go_on(budget_ns)
    }

    /// Answers with an error instead.
    pub fn refuse(mut self, error: EtcdError) {
        self.work.refuse(error);
    }
}

impl fmt::Debug for Read {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Read")
            .field("reader", &self.reader)
            .finish_non_exhaustive()
    }
}

/// A read whatever it answers.
trait Work: Send {
    fn is_wanted(&self) -> bool;
    fn go_on(&mut self, budget_ns: u64) -> Option<u64>;
    fn refuse(&mut self, error: EtcdError);
}

struct Answering<T, F> {
    /// None once it is answered.
    reply: Option<Reply<Result<T, EtcdError>>>,
    slice: F,
}

impl<T: Send, F: FnMut(u64) -> Slice<T> + Send> Work for Answering<T, F> {
    fn is_wanted(&self) -> bool {
        self.reply.as_ref().is_some_and(Reply::is_wanted)
    }

    fn go_on(&mut self, budget_ns: u64) -> Option<u64> {
        match (self.slice)(budget_ns) {
            Slice::More { held_bytes } => Some(held_bytes),
            Slice::Done(answer) => {
                if let Some(reply) = self.reply.take() {
                    reply.send(answer);
                }
                None
            }
        }
    }

    fn refuse(&mut self, error: EtcdError) {
        if let Some(reply) = self.reply.take() {
            reply.send(Err(error));
        }
    }
}

/// A page of past events for the watch hub. One outstanding request per hub at a time.
#[derive(Debug)]
pub struct History {
    /// Echoed in the page.
    pub token: u64,
    /// First revision wanted.
    pub from_revision: i64,
    /// Last revision wanted: the hub's own last seen one.
    pub through_revision: i64,
    /// A page ends after the revision that passes this many bytes.
    pub max_bytes: usize,
    /// Whether events carry the previous record.
    pub with_previous: bool,
    /// Where the page goes.
    pub reply: Port<HistoryPage>,
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_read_answers_once_it_is_done() {
        let (reply, mut pending) = Reply::channel();
        let mut left = 2;
        let mut read = Read::new(ReaderId(1), reply, move |budget_ns| {
            left -= 1;
            match left {
                0 => Slice::Done(Ok(budget_ns)),
                _ => Slice::More { held_bytes: 7 },
            }
        });
        assert_eq!(read.go_on(5), Some(7));
        assert!(read.is_wanted() && pending.now().is_none());
        assert_eq!(read.go_on(6), None);
        assert_eq!(pending.now(), Some(Ok(Ok(6))));
        assert!(!read.is_wanted());
    }
}
