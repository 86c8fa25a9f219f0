//! How a message travels: [`port`] is the way to an actor, [`reply`] the way back, `receive!` the actor's end, and
//! [`probe`] stands in for an actor in a test. [`ticker`] is the timer of an actor, and [`mailbox`] how one starts.

pub mod deferred;
pub mod mailbox;
pub mod pipeline;
mod places;
pub mod port;
pub mod probe;
mod receive;
pub mod reply;
pub mod task;
pub mod ticker;
pub mod yielding;
