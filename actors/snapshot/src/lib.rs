//! The snapshot actor decides each step of a snapshot transfer. Transport tasks perform the steps and hold the data.
//!
//! ```text
//!   Raft --SendSnapshot--> sender --StartSend--> task --Attempted--> sender --PeerEvent--> Raft
//!   peer port --FindPin, PageRead--> pins
//!   peer port --CatchUp--> receiver --StartFetch--> task <--Progress, Step--> receiver
//! ```
//!
//! [`Sender`], [`Pins`] and [`Receiver`] are the cores; `transfer` orders the receiver's steps. [`recovery`] decides
//! what a start does with the log and the store that it finds. `actor` is the shell, and `start` starts it.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod actor;
mod pins;
mod receiver;
pub mod recovery;
mod sender;
mod start;
mod timing;
mod transfer;

pub use actor::{Links, Snapshots};
pub use pins::{Pinned, Pins};
pub use receiver::Receiver;
pub use sender::Sender;
pub use start::{Ports, mailbox, start};
pub use timing::Timeouts;
