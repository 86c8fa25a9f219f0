//! A call over a WebSocket (P-09): the client's messages are the text of its requests, and each line of the answer is
//! a message. It ends with the call, and the call with it.

use super::metered::{Collected, Metered};
use super::requests::Text;
use super::{Exchange, failed};
use crate::api::CallType;
use crate::http::{Body, Client, text};
use crate::listen::memory::Call;
use bytes::Bytes;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use http::header::{COOKIE, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body::Body as _;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use rusd_proto::EtcdError;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

/// The largest message of a client.
const MESSAGE_BYTES_MAX: usize = 256 * 1024;
/// The read buffer, a message that is joined from frames, and two that wait for the call.
const BUFFERS_BYTES: usize = 4 * MESSAGE_BYTES_MAX;
/// Requests on streams are small, and the streams many.
const READ_BUFFER_BYTES: usize = 4 * 1024;
/// A larger message is sent in several frames, because the write buffer keeps the size of the largest one.
const FRAME_BYTES: usize = 16 * 1024;
/// How long a client has to agree that the call is over.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

type Socket = WebSocketStream<Metered<TokioIo<Upgraded>>>;
type Sender = tokio::sync::Mutex<SplitSink<Socket, Message>>;

pub(super) fn is_asked_for(headers: &HeaderMap) -> bool {
    let protocol = headers.get(UPGRADE);
    protocol.is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Agrees to the upgrade, and leaves the call to the connection. Scripts in a browser see no status, so a call that is
/// refused is told so in a message too.
pub(super) fn accept(
    mut request: Request<Incoming>,
    mut exchange: Result<Exchange, EtcdError>,
    client: &Client,
    call: Arc<Call>,
) -> Response<Body> {
    let Ok(mut response) = create_response_with_body(&request, Body::default) else {
        return text(StatusCode::BAD_REQUEST, "Bad Request\n");
    };
    // Nor can they set headers: their token is the second of the protocols that they offer, or a cookie.
    let header = |name| request.headers().get(name)?.to_str().ok();
    let bearer = header(SEC_WEBSOCKET_PROTOCOL).and_then(|offer| offer.strip_prefix("Bearer,"));
    if bearer.is_some() {
        let chosen = HeaderValue::from_static("Bearer");
        response
            .headers_mut()
            .insert(SEC_WEBSOCKET_PROTOCOL, chosen);
    }
    let mut cookies = header(COOKIE).unwrap_or_default().split(';');
    let cookie = cookies.find_map(|cookie| cookie.trim().strip_prefix("token="));
    if let (Ok(exchange), Some(token)) = (&mut exchange, cookie.or(bearer)) {
        exchange.caller.token = Some(token.trim().to_owned().into());
    }
    client
        .sequel
        .set(serve(hyper::upgrade::on(&mut request), exchange, call));
    response
}

async fn serve(upgrade: OnUpgrade, exchange: Result<Exchange, EtcdError>, call: Arc<Call>) {
    let Ok(io) = upgrade.await else { return };
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .max_frame_size(Some(MESSAGE_BYTES_MAX))
        .max_message_size(Some(MESSAGE_BYTES_MAX));
    let (collected, share) = (Collected::default(), call.share().clone());
    let io = Metered::new(TokioIo::new(io), collected.clone(), share, BUFFERS_BYTES);
    let socket = Socket::from_raw_socket(io, Role::Server, Some(config)).await;
    let (sender, mut messages) = socket.split();
    let sender = Sender::new(sender);
    let (pieces, received) = mpsc::channel(1);
    let ended = tokio::select! {
        ended = receive(&mut messages, &collected, pieces, &sender) => ended,
        ended = answer(exchange, call, received, &sender) => ended,
    };
    let code = match ended {
        Ok(()) => CloseCode::Normal,
        Err(Error::Capacity(_)) => CloseCode::Size,
        Err(Error::Io(error)) if error.kind() == std::io::ErrorKind::OutOfMemory => {
            CloseCode::Again
        }
        Err(_) => CloseCode::Protocol,
    };
    let close = Message::Close(Some(CloseFrame {
        code,
        reason: "".into(),
    }));
    let _client_gone = tokio::time::timeout(CLOSE_TIMEOUT, async {
        if sender.into_inner().send(close).await.is_ok() {
            while let Some(Ok(Message::Text(_) | Message::Binary(_))) = messages.next().await {}
        }
    })
    .await;
}

/// Reads on when the call wants no more, to notice that the client goes.
async fn receive(
    messages: &mut SplitStream<Socket>,
    collected: &Collected,
    pieces: mpsc::Sender<Bytes>,
    sender: &Sender,
) -> Result<(), Error> {
    while let Some(message) = messages.next().await.transpose()? {
        collected.deduct(&message);
        if message.is_text() || message.is_binary() {
            let _not_wanted = pieces.send(message.into_data()).await;
        } else if message.is_ping() {
            // Or pongs would pile up for a client that does not read.
            sender.lock().await.flush().await?;
        }
    }
    Ok(())
}

async fn answer(
    exchange: Result<Exchange, EtcdError>,
    call: Arc<Call>,
    received: mpsc::Receiver<Bytes>,
    sender: &Sender,
) -> Result<(), Error> {
    let share = call.share().clone();
    let response = match exchange {
        Ok(exchange) => {
            let pieces = ReceiverStream::new(received).map(Ok);
            let pieces = match exchange.route.kind() {
                CallType::BidiStream => pieces.boxed(),
                CallType::Unary | CallType::ServerStream => pieces.take(1).boxed(),
            };
            exchange
                .answer(
                    Text {
                        pieces,
                        announced_bytes: None,
                    },
                    call,
                )
                .await
        }
        Err(error) => failed(&error, call),
    };
    let mut texts = response.into_body().unbroken();
    let mut kind = Data::Text;
    while let Some(Ok(frame)) = texts.frame().await
        && let Ok(text) = frame.into_data()
    {
        // A line may come in parts. The body of a unary call has no line end.
        for part in text.split_inclusive(|byte| *byte == b'\n') {
            let ends = part.ends_with(b"\n") || texts.is_end_stream();
            let mut rest = text.slice_ref(part.trim_ascii_end());
            loop {
                let payload = rest.split_to(rest.len().min(FRAME_BYTES));
                let is_final = ends && rest.is_empty();
                let frame = Frame::message(payload, OpCode::Data(kind), is_final);
                sender.lock().await.send(Message::Frame(frame)).await?;
                share.moved();
                kind = if is_final { Data::Text } else { Data::Continue };
                if rest.is_empty() {
                    break;
                }
            }
        }
    }
    Ok(())
}
