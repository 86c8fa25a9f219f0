//! The state for a member of etcd: one request, with a message of Raft and an image behind it (PP-24).
//!
//! etcd verifies nothing, and never starts again on a file that is not whole (PP-25). So the request says how long it
//! is: one that ends early is an error there, and is thrown away.

use super::fetch::FetchError;
use super::{IMAGE_PATH, Pins};
use crate::dial::{self, DialError};
use crate::metrics;
use crate::remote::Remote;
use crate::shared::Shared;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message as _;
use rusd_etcd_files::Export;
use rusd_messages::peers::SendSnapshot;
use rusd_proto::raftpb::{Message, MessageType};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Enough for the next piece to be made while one is sent.
const PIECES_AHEAD: usize = 2;
/// How long the receiver may take to read a piece.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The receiver syncs the whole file before it answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn push(
    shared: &Shared,
    pins: &Pins,
    remote: &Remote,
    wanted: SendSnapshot,
) -> Result<(), FetchError> {
    let (identity, member) = (&shared.identity, wanted.member);
    let pin = pins.fresh().await.ok_or(FetchError::Busy)?;
    if pin.index() < wanted.log_begins_after || !pin.has_member(member) {
        return Err(FetchError::Busy);
    }
    let snapshot = pin.into_snapshot();
    if snapshot.applied().term > wanted.term.0 {
        return Err(FetchError::Unfit(
            "this member is no longer the leader".to_owned(),
        ));
    }
    let export = Export::new(snapshot)?;
    let message = Message {
        r#type: MessageType::MsgSnap as i32,
        to: member.0,
        from: identity.member.0,
        term: wanted.term.0,
        snapshot: Some(export.description()),
        ..Message::default()
    };
    let message = message.encode_to_vec();
    let front = [&(message.len() as u64).to_be_bytes()[..], &message].concat();
    // The first piece takes a pass over all records, and etcd bears no pause of five seconds (PP-09).
    let (first, export) = pins.piece(member, export).await?.ok_or(FetchError::Busy)?;
    let length = front.len() as u64 + export.total_bytes().unwrap_or_default();

    let url = remote.url().ok_or(DialError::NoAddress)?;
    let mut headers = identity.of_request(member);
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("application/octet-stream"),
    );
    headers.insert(CONTENT_LENGTH, length.into());
    let (body, pieces) = mpsc::channel::<Result<Frame<Bytes>, Infallible>>(PIECES_AHEAD);
    let request = dial::compose(headers, &url, Method::POST, IMAGE_PATH, Bytes::new());
    let request = request.map_err(DialError::from)?;
    let request = request.map(|_| StreamBody::new(ReceiverStream::new(pieces)));
    let mut connection = dial::connect(&identity.connector, &url, shared.dial_timeout).await?;
    let answer = connection.send_request(request);

    let mut next = Some(([front, first].concat(), export));
    while let Some((piece, export)) = next.take() {
        let room = tokio::time::timeout(WRITE_TIMEOUT, body.reserve()).await;
        // If the request has ended early, its answer says why.
        if let Ok(room) = room.map_err(|_| DialError::Timeout(WRITE_TIMEOUT))? {
            metrics::sent(member, piece.len());
            room.send(Ok(Frame::data(piece.into())));
            next = pins.piece(member, export).await?;
        }
    }
    drop(body);
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, answer).await;
    let answer = answer.map_err(|_| DialError::Timeout(ANSWER_TIMEOUT))?;
    let answer = answer.map_err(DialError::from)?;
    match answer.status() {
        StatusCode::NO_CONTENT => Ok(()),
        status => Err(FetchError::Refused {
            status,
            body: dial::reason(&dial::small_body(answer).await?),
        }),
    }
}
