//! Unary calls whose messages a transport passes on without knowing their types.
//!
//! gRPC and the gateway each have one function for all of these calls. With typed messages, each transport would
//! compile its whole path once for every call.

use crate::{Api, Caller};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::{DecodeError, Message};
use rusd_proto::EtcdError;
use std::sync::Arc;

/// A response of any type.
pub trait Reply: Send {
    /// Its size in protobuf's encoding.
    fn size_bytes(&self) -> usize;
    /// Its bytes in protobuf's encoding.
    fn marshal(self: Box<Self>) -> Bytes;
}

impl<M: Message> Reply for M {
    fn size_bytes(&self) -> usize {
        self.encoded_len()
    }

    fn marshal(self: Box<Self>) -> Bytes {
        self.encode_to_vec().into()
    }
}

/// A call that is being answered.
pub type Answering<'a> = BoxFuture<'a, Result<Box<dyn Reply>, EtcdError>>;

/// Decodes a request, and calls its function in [`Api`]. Each transport has its own error for an invalid request.
pub type Handler =
    for<'a> fn(&'a Arc<Api>, &'a Caller, Bytes) -> Result<Answering<'a>, DecodeError>;

/// The [`Handler`] for a function of [`Api`].
macro_rules! handler {
    ($function:ident) => {
        (|api, caller, request| {
            let request = prost::Message::decode(request)?;
            Ok(Box::pin(async move {
                let reply = api.$function(caller, request).await?;
                Ok(Box::new(reply) as Box<dyn $crate::marshalled::Reply>)
            }))
        }) as $crate::marshalled::Handler
    };
}
pub(crate) use handler;
