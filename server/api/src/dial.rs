//! What the relay needs from the peer transport.

use crate::Peer;
use crate::relaying::core::Carriage;
use futures_util::future::BoxFuture;
use rusd_messages::MemberId;
use rusd_net::tls::Stream;
use std::io;

/// What a tunnel is opened for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Any call of a client.
    AnyCall,
    /// A frozen peer accepts it too.
    Snapshot,
}

/// Connects to healthy members. The peer transport implements it.
pub trait Dial: Send + Sync {
    /// The peers that may accept a tunnel, the best one first.
    fn peers(&self) -> Vec<MemberId>;

    /// A connection that `peer` serves as one of `client`. `peer` has reached `revision`.
    fn dial<'a>(
        &'a self,
        peer: MemberId,
        client: &'a Peer,
        revision: i64,
        purpose: Purpose,
    ) -> BoxFuture<'a, io::Result<Dialed>>;
}

/// A connection to a peer, and what it carries of the client's.
pub type Dialed = (Box<dyn Stream>, Carriage);
