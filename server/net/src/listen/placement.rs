//! Which thread serves a connection.
//!
//! A runtime with several workers wakes a second worker for most tasks, which costs more than a small request. So each
//! gRPC thread is a runtime of its own, and a connection stays on one of them with its socket and its calls. A
//! shared runtime, which has several workers, runs TLS handshakes and the overflow of a busy connection.

use super::{Connection, eager};
use crate::Reregister;
use futures_util::future::BoxFuture;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::runtime::Handle;

tokio::task_local! {
    static OVERFLOW: Handle;
}

/// The runtimes of a client connection.
pub struct Lane {
    /// It has one worker, which serves the socket and the short calls.
    pub pinned: Handle,
    /// For the handshake and the overflow.
    pub shared: Handle,
}

/// The lanes that have started. A connection holds a clone of its lane's `Arc`.
pub struct Spread {
    lanes: Mutex<Vec<Arc<Lane>>>,
    grow: Box<dyn Fn() -> Option<Lane> + Send + Sync>,
}

impl Spread {
    fn least_used(&self) -> Option<Arc<Lane>> {
        let mut lanes = self.lanes.lock().unwrap_or_else(PoisonError::into_inner);
        if lanes.iter().all(|it| Arc::strong_count(it) > 1) {
            lanes.extend((self.grow)().map(Arc::new));
        }
        lanes.iter().min_by_key(|it| Arc::strong_count(it)).cloned()
    }
}

/// Where the connections of a listener run.
#[derive(Clone)]
pub enum Placement {
    /// On the listener's runtime.
    Shared,
    /// On the listener's runtime, and on any thread that uses [`eager::poller`].
    Eager,
    /// Each on the lane that has the fewest connections.
    Spread(Arc<Spread>),
}

impl Placement {
    /// Spreads connections over lanes. When each has a connection, it asks `grow` for another.
    pub fn spread(
        initial: Vec<Lane>,
        grow: impl Fn() -> Option<Lane> + Send + Sync + 'static,
    ) -> Self {
        Self::Spread(Arc::new(Spread {
            lanes: Mutex::new(initial.into_iter().map(Arc::new).collect()),
            grow: Box::new(grow),
        }))
    }

    pub(super) fn choose(&self) -> Place {
        match self {
            Self::Shared => Place::Shared,
            Self::Eager => Place::Eager,
            Self::Spread(lanes) => lanes.least_used().map_or(Place::Shared, Place::Pinned),
        }
    }
}

/// Where one connection runs.
pub(super) enum Place {
    Shared,
    Eager,
    Pinned(Arc<Lane>),
}

impl Place {
    /// The runtime for the connection's handshake. Call it on the listener's runtime.
    pub(super) fn shared(&self) -> Handle {
        match self {
            Self::Shared | Self::Eager => Handle::current(),
            Self::Pinned(lane) => lane.shared.clone(),
        }
    }

    /// Makes the socket's events wake the thread that will serve it.
    pub(super) fn adopt(&self, connection: Connection) -> io::Result<Connection> {
        let Self::Pinned(lane) = self else {
            return Ok(connection);
        };
        match connection {
            Connection::Tcp(io) => io.reregister(&lane.pinned).map(Connection::Tcp),
            Connection::Unix(io) => io.reregister(&lane.pinned).map(Connection::Unix),
        }
    }

    /// Runs a connection to its end.
    pub(super) async fn run(self, connection: BoxFuture<'static, ()>) {
        match self {
            Self::Shared => connection.await,
            Self::Eager => eager::run(connection).await,
            Self::Pinned(lane) => {
                let connection = OVERFLOW.scope(lane.shared.clone(), connection);
                let _shut_down = lane.pinned.spawn(connection).await;
            }
        }
    }
}

/// Whether the current task is a connection on a gRPC thread.
pub(super) fn is_pinned() -> bool {
    OVERFLOW.try_with(|_| ()).is_ok()
}

/// The runtime for long calls, and for those that the current connection's thread has no room for. With it, one
/// connection can use many CPUs.
pub(super) fn overflow() -> Handle {
    OVERFLOW
        .try_with(Handle::clone)
        .unwrap_or_else(|_| Handle::current())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use tokio::runtime::{Builder, Runtime};

    fn runtime(name: &str) -> Runtime {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name(name).build().unwrap()
    }

    /// The threads of a connection and of its overflow.
    fn threads(shared: &Runtime, place: Place) -> Vec<String> {
        let (names, named) = std::sync::mpsc::channel();
        let tell = move || {
            names
                .send(std::thread::current().name().unwrap().to_owned())
                .unwrap()
        };
        shared.block_on(place.run(Box::pin(async move {
            tell();
            overflow().spawn(async move { tell() });
        })));
        named.iter().collect()
    }

    #[test]
    fn a_connection_goes_to_the_thread_with_the_fewest_and_overflows_to_the_shared_ones() {
        let (shared, pinned) = (runtime("shared"), ["c", "b", "a"].map(runtime));
        let lanes = pinned.iter().map(|it| Lane {
            pinned: it.handle().clone(),
            shared: shared.handle().clone(),
        });
        let unstarted = Arc::new(Mutex::new(lanes.collect::<Vec<_>>()));
        let source = unstarted.clone();
        let placement = Placement::spread(Vec::new(), move || source.lock().unwrap().pop());
        let (first, second) = (placement.choose(), placement.choose());
        assert_eq!(threads(&shared, second), ["b", "shared"]);
        assert_eq!(threads(&shared, placement.choose()), ["b", "shared"]);
        assert_eq!(threads(&shared, first), ["a", "shared"]);
        assert_eq!(unstarted.lock().unwrap().len(), 1);
        let places = [(); 4].map(|()| placement.choose());
        assert_eq!(
            places.map(|it| threads(&shared, it).remove(0)),
            ["a", "b", "c", "a"]
        );
    }
}
