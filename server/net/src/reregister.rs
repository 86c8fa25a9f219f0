//! Moves a socket to another runtime.

use std::io;
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Handle;

/// A socket whose events wake a thread of the runtime that it is registered with. Any thread can read and write it.
pub(crate) trait Reregister: Sized {
    /// Registers it with `runtime` instead. Fails if that runtime has shut down.
    fn reregister(self, runtime: &Handle) -> io::Result<Self>;
}

impl Reregister for TcpStream {
    fn reregister(self, runtime: &Handle) -> io::Result<Self> {
        let _entered = runtime.enter();
        Self::from_std(self.into_std()?)
    }
}

impl Reregister for UnixStream {
    fn reregister(self, runtime: &Handle) -> io::Result<Self> {
        let _entered = runtime.enter();
        Self::from_std(self.into_std()?)
    }
}
