//! A call over a WebSocket (P-09): the client's messages are the text of its requests, and each line of the answer is
//! a message. It ends with the call, and the call with it.

use super::frames::Frames;
use super::metered::{Collected, Metered};
use super::parts::LineLength;
use super::requests::Text;
use super::{Exchange, failed};
use crate::http::{Body, Client, text};
use bytes::Bytes;
use futures_util::StreamExt;
use http::header::{COOKIE, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body::Body as _;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use rusd_api::CallType;
use rusd_net::listen::memory::Call;
use rusd_proto::EtcdError;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{Join, ReadHalf, Sink, WriteHalf};
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

/// The largest message of a client.
const MESSAGE_BYTES_MAX: usize = 256 * 1024;
/// The read buffer, a message that is joined from frames, and two that wait for the call.
const BUFFERS_BYTES: usize = 4 * MESSAGE_BYTES_MAX;
/// Requests on streams are small, and the streams many.
const READ_BUFFER_BYTES: usize = 4 * 1024;
/// How long a client has to agree that the call is over.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// tungstenite only reads. Its own pongs are discarded, because they could enter an open frame.
type Socket = WebSocketStream<Join<Metered<ReadHalf<TokioIo<Upgraded>>>, Sink>>;
/// It stays locked while a frame is open.
type Sender = Mutex<Frames<WriteHalf<TokioIo<Upgraded>>>>;

pub(in crate::http) fn is_websocket(headers: &HeaderMap) -> bool {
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
    let (reading, writing) = tokio::io::split(TokioIo::new(io));
    let sender = Sender::new(Frames::new(writing, share.clone()));
    let reading = Metered::new(reading, collected.clone(), share, BUFFERS_BYTES);
    let io = tokio::io::join(reading, tokio::io::sink());
    let mut messages = Socket::from_raw_socket(io, Role::Server, Some(config)).await;
    let (pieces, received) = mpsc::channel(1);
    let ended = tokio::select! {
        ended = receive(&mut messages, &collected, pieces, &sender) => ended,
        ended = answer(exchange, call, received, &sender) => ended.map(|()| CloseCode::Normal),
    };
    let code = match ended {
        Ok(code) => code,
        Err(Error::Capacity(_)) => CloseCode::Size,
        Err(Error::Io(error)) if error.kind() == std::io::ErrorKind::OutOfMemory => {
            CloseCode::Again
        }
        Err(_) => CloseCode::Protocol,
    };
    let (mut frames, code) = (sender.into_inner(), u16::from(code).to_be_bytes());
    let _client_gone = tokio::time::timeout(CLOSE_TIMEOUT, async {
        // This fails inside a frame. The client then sees a broken connection, and no truncated message.
        if frames
            .send(OpCode::Control(Control::Close), &code)
            .await
            .is_ok()
        {
            while let Some(Ok(Message::Text(_) | Message::Binary(_))) = messages.next().await {}
        }
    })
    .await;
}

/// Reads on when the call wants no more, to notice that the client goes. Returns the code to close with.
async fn receive(
    messages: &mut Socket,
    collected: &Collected,
    pieces: mpsc::Sender<Bytes>,
    sender: &Sender,
) -> Result<CloseCode, Error> {
    while let Some(message) = messages.next().await.transpose()? {
        collected.deduct(&message);
        match message {
            Message::Text(_) | Message::Binary(_) => {
                let _not_wanted = pieces.send(message.into_data()).await;
            }
            Message::Ping(payload) => {
                let mut frames = sender.lock().await;
                frames
                    .send(OpCode::Control(Control::Pong), &payload)
                    .await?;
            }
            Message::Close(Some(close)) => return Ok(close.code),
            Message::Close(None) | Message::Pong(_) | Message::Frame(_) => {}
        }
    }
    Ok(CloseCode::Normal)
}

async fn answer(
    exchange: Result<Exchange, EtcdError>,
    call: Arc<Call>,
    received: mpsc::Receiver<Bytes>,
    sender: &Sender,
) -> Result<(), Error> {
    let line_length = LineLength::default();
    let response = match exchange {
        Ok(mut exchange) => {
            exchange.line_length = Some(line_length.clone());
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
    let (mut texts, mut open) = (response.into_body().unbroken(), None);
    while let Some(Ok(frame)) = texts.frame().await
        && let Ok(text) = frame.into_data()
    {
        // A line may come in parts. The body of a unary call has no line end.
        for part in text.split_inclusive(|byte| *byte == b'\n') {
            let ends = part.ends_with(b"\n") || texts.is_end_stream();
            let part = part.trim_ascii_end();
            let frames = match &mut open {
                None => {
                    let length = if ends {
                        part.len() as u64
                    } else {
                        line_length.get()
                    };
                    let frames = open.insert(sender.lock().await);
                    frames.begin(OpCode::Data(Data::Text), length, part).await?;
                    frames
                }
                Some(frames) => {
                    frames.append(part).await?;
                    frames
                }
            };
            if ends {
                frames.end()?;
                open = None;
            }
        }
    }
    Ok(())
}
