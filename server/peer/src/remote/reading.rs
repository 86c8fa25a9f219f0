//! Reads an established stream of a peer, and hands its messages to Raft.

use super::{Remote, SILENCE_MAX, StreamEnd};
use crate::compression::{Prefixes, Window};
use crate::dial::Driver;
use crate::frame::Frame;
use crate::metrics;
use crate::stream::{Incoming, Kind, Next};
use http_body_util::BodyExt;
use prost::Message as _;
use rusd_messages::Refused;
use rusd_messages::raft::Step;
use rusd_proto::Incarnation;
use rusd_proto::raftpb::{Message, MessageType};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// How established streams are read.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) runtime: Handle,
    /// What this member compresses. The encoders share the readers' memory.
    pub(crate) compressed: Prefixes,
}

/// Bounds the bytes of a stream that wait for Raft. At the bound, its reader waits, and so does the sender.
struct Waiting {
    free: Arc<Semaphore>,
    bytes_max: usize,
}

impl Remote {
    /// Reads an established stream until it ends. It may share Raft's thread, so it must never block.
    pub(super) async fn read(
        self: Arc<Self>,
        (kind, window): (Kind, Option<Window>),
        (process, is_rusd): (Incarnation, bool),
        mut body: hyper::body::Incoming,
        mut driver: Driver,
    ) -> Result<std::convert::Infallible, StreamEnd> {
        let received = metrics::RECEIVED_BYTES.with_label_values(&[&self.id.to_string()]);
        let bytes_max = self
            .reading
            .compressed
            .waiting_bytes_max(window, self.shared.budget);
        let free = Arc::new(Semaphore::new(bytes_max));
        let waiting = Waiting { free, bytes_max };
        let mut incoming =
            Incoming::with_window(kind, self.id, self.shared.identity.member, window);
        loop {
            let frame = tokio::time::timeout(SILENCE_MAX, driver.until(body.frame()))
                .await
                .map_err(|_| StreamEnd::Silent)?
                .ok_or(StreamEnd::Ended)??;
            if let Some(reason) = self.vetted.excludes(process, is_rusd) {
                return Err(StreamEnd::Excluded(reason.into()));
            }
            incoming.push(frame.data_ref().map_or(&[], |data| data));
            loop {
                match incoming.advance()? {
                    Next::Wait => break,
                    Next::Yield => tokio::task::yield_now().await,
                    // Delivering a message spends the task's budget too, so no flood of frames keeps the thread.
                    Next::Frame(Frame::Heartbeat) => tokio::task::coop::consume_budget().await,
                    Next::Frame(Frame::Message(message)) if self.may_say(&message) => {
                        self.deliver(*message, process, &waiting).await?
                    }
                    Next::Frame(Frame::Message(_)) => return Err(StreamEnd::Impostor),
                }
            }
            received.inc_by(std::mem::take(&mut incoming.plain_bytes) as u64);
        }
    }

    /// A member speaks for itself. Only proposals and read rounds are passed on for others.
    fn may_say(&self, message: &Message) -> bool {
        let is_passed_on = [MessageType::MsgProp, MessageType::MsgReadIndex]
            .iter()
            .any(|kind| message.r#type == *kind as i32);
        message.from == self.id.0 || is_passed_on
    }

    /// Hands a message to Raft once there is room for it.
    async fn deliver(
        &self,
        message: Message,
        process: Incarnation,
        waiting: &Waiting,
    ) -> Result<(), StreamEnd> {
        let health = self.shared.connections.health();
        if health.receive(&message, self.shared.clock) {
            tokio::task::coop::consume_budget().await;
            return Ok(());
        }
        let decoded_bytes = size_of::<Message>() + size_of_val(&message.entries[..]);
        let bytes = (message.encoded_len() + decoded_bytes).min(waiting.bytes_max);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        // The semaphore is never closed.
        let room = waiting.free.clone().acquire_many_owned(bytes).await.ok();
        match self.vetted.step(Step { message, room }, process) {
            // Raft tolerates loss.
            Ok(()) | Err(Refused::Full(_)) => Ok(()),
            Err(Refused::Closed(_)) => Err(StreamEnd::Stopping),
        }
    }
}
