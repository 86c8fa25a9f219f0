//! The response to a gRPC call.

use crate::cluster::Call;
use crate::methods::Record;
use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use http_body::Frame;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::{Code, Status};

/// Where the bytes of a response come from.
pub enum Source {
    /// A message, until it is sent.
    One(Option<Bytes>),
    Member(Call),
    Stream(BoxStream<'static, Result<Bytes, Status>>),
}

/// The body of a gRPC response. The default is empty.
#[derive(Default)]
pub struct Reply(Option<(Source, Record)>);

pub fn respond(source: Result<Source, Status>, mut record: Record) -> Response<Reply> {
    match source {
        Ok(source) => {
            let mut response = Response::new(Reply(Some((source, record))));
            response
                .headers_mut()
                .insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            response
        }
        Err(status) => {
            record.code = status.code();
            status.into_http()
        }
    }
}

impl http_body::Body for Reply {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some((source, record)) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let next = match source {
            Source::One(first) => Ok(first.take()),
            Source::Member(call) => ready!(call.poll_chunk(context)),
            Source::Stream(stream) => ready!(stream.poll_next_unpin(context)).transpose(),
        };
        let mut trailers = HeaderMap::new();
        match next {
            Ok(Some(bytes)) => return Poll::Ready(Some(Ok(Frame::data(bytes)))),
            Ok(None) => {
                record.code = Code::Ok;
                trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
            }
            Err(status) => {
                record.code = status.code();
                let _has_the_code_at_least = status.add_header(&mut trailers);
            }
        }
        self.0 = None;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}
