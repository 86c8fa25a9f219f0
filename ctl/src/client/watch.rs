//! A stream with one watch.

use super::{Client, Connection, reason};
use crate::Result;
use bytes::Bytes;
use prost::Message;
use rusd_proto::etcdserverpb::watch_client::WatchClient;
use rusd_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use rusd_proto::mvccpb::{self, KeyValue, event::EventType};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::metadata::AsciiMetadataValue;

pub struct Event {
    pub is_delete: bool,
    pub kv: KeyValue,
    pub previous: Option<KeyValue>,
}

pub fn decode_event(record: Bytes) -> Result<Event> {
    let decode = || -> std::result::Result<_, prost::DecodeError> {
        let event = mvccpb::Event::decode(record)?;
        let is_delete = event.r#type() == EventType::Delete;
        let previous = Some(event.prev_kv).filter(|it| !it.is_empty());
        Ok(Event {
            is_delete,
            kv: KeyValue::decode(event.kv)?,
            previous: previous.map(KeyValue::decode).transpose()?,
        })
    };
    decode().map_err(|error| error.to_string())
}

pub struct Watch {
    requests: mpsc::Sender<RequestUnion>,
    responses: Streaming<pb::WatchResponse>,
}

/// If the queue is full, a request is already waiting.
fn request_progress(requests: &mpsc::Sender<RequestUnion>) {
    drop(requests.try_send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})));
}

impl Watch {
    pub async fn create(
        client: &Client,
        to: &Connection,
        create: pb::WatchCreateRequest,
    ) -> Result<Self> {
        let (requests, mut queue) = mpsc::channel(1);
        let queued = requests.try_send(RequestUnion::CreateRequest(create));
        queued.map_err(|error| error.to_string())?;
        let wrap = |it| pb::WatchRequest {
            request_union: Some(it),
        };
        let stream =
            futures_util::stream::poll_fn(move |task| queue.poll_recv(task).map(|it| it.map(wrap)));
        let mut request = client.request(stream);
        // A member without a leader then ends the watch, instead of falling silent.
        request
            .metadata_mut()
            .insert("hasleader", AsciiMetadataValue::from_static("true"));
        let mut service =
            WatchClient::new(to.channel.clone()).max_decoding_message_size(usize::MAX);
        let responses = client.call(service.watch(request)).await?;
        Ok(Self {
            requests,
            responses,
        })
    }

    /// The member answers with its revision, but only if it has sent all events up to that.
    pub fn request_progress(&self) {
        request_progress(&self.requests);
    }

    /// Waits for as long as the member is alive, and requests progress at each `interval` meanwhile.
    pub async fn next(
        &mut self,
        client: &Client,
        to: &Connection,
        interval: Duration,
    ) -> Result<pb::WatchResponse> {
        let receive = async {
            loop {
                match tokio::time::timeout(interval, self.responses.message()).await {
                    Ok(received) => return received.map_err(reason),
                    Err(_) => request_progress(&self.requests),
                }
            }
        };
        let response = client.while_alive(to, receive).await?;
        response.ok_or_else(|| "the member has ended the watch".into())
    }
}
