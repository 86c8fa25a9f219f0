//! Which thread serves a connection.
//!
//! A runtime with several workers wakes a second worker for most tasks, which costs more than a small request. So each
//! gRPC thread is a runtime of its own, and a connection stays on one of them with its socket and its calls. The
//! listener's runtime, which has several workers, runs TLS handshakes and the overflow of a busy connection.

use super::{Connection, eager};
use crate::net::Reregister;
use futures_util::future::BoxFuture;
use std::io;
use std::sync::Arc;
use tokio::runtime::Handle;

tokio::task_local! {
    static OVERFLOW: Handle;
}

/// Where the connections of a listener run.
#[derive(Clone, Debug)]
pub(crate) enum Placement {
    /// On the listener's runtime.
    Shared,
    /// On the listener's runtime, and on any thread that uses [`eager::poller`].
    Eager,
    /// Each on the runtime that has the fewest connections. A connection holds a clone of its runtime's `Arc`.
    Spread(Arc<[Arc<Handle>]>),
}

impl Placement {
    /// Spreads connections over runtimes with one worker each.
    pub(crate) fn spread(runtimes: impl Iterator<Item = Handle>) -> Self {
        Self::Spread(runtimes.map(Arc::new).collect())
    }

    pub(super) fn choose(&self) -> Place {
        match self {
            Self::Shared => Place::Shared,
            Self::Eager => Place::Eager,
            Self::Spread(runtimes) => {
                let least_used = runtimes.iter().min_by_key(|it| Arc::strong_count(it));
                least_used.cloned().map_or(Place::Shared, Place::Pinned)
            }
        }
    }
}

/// Where one connection runs.
pub(super) enum Place {
    Shared,
    Eager,
    Pinned(Arc<Handle>),
}

impl Place {
    /// Makes the socket's events wake the thread that will serve it.
    pub(super) fn adopt(&self, connection: Connection) -> io::Result<Connection> {
        let Self::Pinned(runtime) = self else {
            return Ok(connection);
        };
        match connection {
            Connection::Tcp(io) => io.reregister(runtime).map(Connection::Tcp),
            Connection::Unix(io) => io.reregister(runtime).map(Connection::Unix),
        }
    }

    /// Runs a connection to its end. Call it on the listener's runtime.
    pub(super) async fn run(self, connection: BoxFuture<'static, ()>) {
        match self {
            Self::Shared => connection.await,
            Self::Eager => eager::run(connection).await,
            Self::Pinned(runtime) => {
                let connection = OVERFLOW.scope(Handle::current(), connection);
                let _shut_down = runtime.spawn(connection).await;
            }
        }
    }
}

/// Whether the current task is a connection on a gRPC thread.
pub(super) fn is_pinned() -> bool {
    OVERFLOW.try_with(|_| ()).is_ok()
}

/// The runtime for long calls, and for those that the current connection's thread has no room for. With it, one
/// connection can use all CPUs.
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
        let (shared, pinned) = (runtime("shared"), ["a", "b"].map(runtime));
        let placement = Placement::spread(pinned.iter().map(|it| it.handle().clone()));
        let (first, second) = (placement.choose(), placement.choose());
        assert_eq!(threads(&shared, second), ["b", "shared"]);
        assert_eq!(threads(&shared, placement.choose()), ["b", "shared"]);
        assert_eq!(threads(&shared, first), ["a", "shared"]);
    }
}
