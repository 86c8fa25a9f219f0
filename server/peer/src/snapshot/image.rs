//! The state as a member of etcd gives it: an image of its backend (PP-24). The pages of one come in any order, so it
//! is spooled to a file before it is read.

use super::PAGE_TIMEOUT;
use super::fetch::FetchError;
use crate::dial::DialError;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use prost::Message as _;
use rusd_etcd_files::{BackupError, Image, conf_state, v2_roster};
use rusd_proto::apply_mode::{ApplyMode, Modes};
use rusd_proto::raftpb::{Message, MessageType, SnapshotMetadata};
use rusd_proto::release::Release;
use rusd_state::snapshot::COUNT_MAX;
use rusd_state::{StateError, StateMachine};
use rusd_storage::MvccOptions;
use rusd_storage::engine::{Engine, check_room};
use rusd_storage::mvcc::IndexRoom;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;
use tracing::info;

/// The largest message in front of an image, as in etcd.
const MESSAGE_BYTES_MAX: u64 = 64 << 20;
/// What is written to the file at a time.
const SPOOL_BYTES: usize = 1 << 20;
/// After so many such steps a long transfer says how far it is.
const REPORT_STEPS: usize = 512;

/// Bytes that come in pieces, or the reason why no more do.
pub(super) struct Arriving<S> {
    pieces: S,
    buffer: BytesMut,
}

impl<S: Stream<Item = Result<Bytes, String>> + Unpin> Arriving<S> {
    pub(super) fn new(pieces: S) -> Self {
        Self {
            pieces,
            buffer: BytesMut::new(),
        }
    }

    /// Waits until so many are there; false if they end before.
    async fn fill(&mut self, bytes: usize) -> Result<bool, FetchError> {
        while self.buffer.len() < bytes {
            let piece = tokio::time::timeout(PAGE_TIMEOUT, self.pieces.next()).await;
            match piece.map_err(|_| DialError::Timeout(PAGE_TIMEOUT))? {
                Some(piece) => self
                    .buffer
                    .extend_from_slice(&piece.map_err(FetchError::CutShort)?),
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    /// The message of Raft that a leader puts in front of an image, and what that says of it.
    pub(super) async fn message(&mut self) -> Result<(Message, SnapshotMetadata), FetchError> {
        let length = self
            .fill(size_of::<u64>())
            .await?
            .then(|| self.buffer.get_u64());
        let length = length.filter(|length| *length <= MESSAGE_BYTES_MAX);
        let length = length.ok_or(FetchError::NoSnapshot)? as usize;
        let message = self
            .fill(length)
            .await?
            .then(|| self.buffer.split_to(length));
        let message = message.and_then(|message| Message::decode(message).ok());
        let message = message.filter(|message| message.r#type == MessageType::MsgSnap as i32);
        let mut message = message.ok_or(FetchError::NoSnapshot)?;
        let told = message
            .snapshot
            .as_mut()
            .and_then(|snapshot| snapshot.metadata.take());
        Ok((message, told.ok_or(FetchError::NoSnapshot)?))
    }

    /// All the rest, in a file of `dir` that has no name: nothing is left of it, however this member ends.
    pub(super) async fn spool(mut self, dir: &Path) -> Result<File, FetchError> {
        let file = tempfile::tempfile_in(dir).map_err(BackupError::Io)?;
        let (mut file, mut received_bytes) = (tokio::fs::File::from_std(file), 0);
        for step in 1usize.. {
            // A full disk would end this member, which serves what it has until then.
            check_room(dir, received_bytes)?;
            let goes_on = self.fill(SPOOL_BYTES).await?;
            received_bytes += self.buffer.len() as u64;
            file.write_all_buf(&mut self.buffer)
                .await
                .map_err(BackupError::Io)?;
            if !goes_on {
                break;
            } else if step.is_multiple_of(REPORT_STEPS) {
                info!(received_bytes, "still receiving the snapshot");
            }
        }
        file.flush().await.map_err(BackupError::Io)?;
        Ok(file.into_std().await)
    }
}

/// What an image does not say about its state.
#[derive(Default)]
pub(super) struct Origin {
    /// The version of the etcd member that it comes from.
    pub(super) release: Release,
    /// This member's modes so far, if it has a state.
    pub(super) modes: Option<Modes>,
    /// The v2 store in the message in front of it, if there is one.
    pub(super) v2_store: Bytes,
    /// The learners of the sender's Raft configuration.
    pub(super) learners: Vec<u64>,
}

impl Origin {
    /// Entries that set the mode may be among those that the image skips. So the mode becomes that of the sender.
    fn complete(&self, machine: &mut StateMachine) -> Result<(), StateError> {
        if let Some(roster) = v2_roster(&self.v2_store).filter(|_| self.release.minor == 5) {
            machine.replace_roster(roster)?;
        }
        machine.mark_learners(&self.learners)?;
        let mode = ApplyMode::of(self.release).unwrap_or_default();
        let before = self.modes.unwrap_or(Modes::constant(mode));
        machine.assume_modes(before.switch(mode, machine.applied().0.0, true))
    }
}

/// Fills an engine with an image, marks it as installed, and makes it durable.
pub(super) fn stage(
    file: &File,
    engine: Arc<dyn Engine>,
    origin: &Origin,
    has_room: IndexRoom<'_>,
) -> Result<StateMachine, FetchError> {
    let image = Image::open(file)?.without_policies();
    let mut machine = image.load_within(engine, MvccOptions::default(), &|_| {}, has_room)?;
    origin.complete(&mut machine).map_err(BackupError::from)?;
    let (index, term) = machine.applied();
    if index.0.max(term.0) > COUNT_MAX || term.0 == 0 {
        return Err(FetchError::Unfit(format!(
            "its index {index} or its term {} is out of range",
            term.0
        )));
    }
    machine
        .store_mut()
        .mark_installed()
        .map_err(BackupError::Storage)?;
    machine.engine().persist()?;
    Ok(machine)
}

/// Whether a state is the one that its sender's Raft goes on from (PP-32).
pub(super) fn check(machine: &StateMachine, mut told: SnapshotMetadata) -> Result<(), FetchError> {
    if let Some(conf) = &mut told.conf_state {
        conf.voters.sort_unstable();
        conf.learners.sort_unstable();
    }
    let (index, term) = machine.applied();
    let found = SnapshotMetadata {
        conf_state: Some(conf_state(&machine.members().configuration())),
        index: index.0,
        term: term.0,
    };
    match found == told {
        true => Ok(()),
        false => Err(FetchError::Unfit(format!(
            "its database has {found:?}, but its Raft message has {told:?}"
        ))),
    }
}
