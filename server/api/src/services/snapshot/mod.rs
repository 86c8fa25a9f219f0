//! Snapshot: the state of this member as an image of etcd's backend, and its SHA-256 (M-05).
//!
//! Readers make the image from a pin, a piece in each turn, and no faster than the client takes it. Compaction removes
//! nothing while there is a pin. So a client that takes nothing is given up, and the state machine may end the pin.

mod barrier;

pub use barrier::{METADATA, SERIALIZABLE};

use crate::auth::{Authorizer, access_changed};
use crate::context::{refused, unfailing};
use crate::reading::Step;
use crate::services::maintenance::Maintenance;
use crate::{Answers, Api, Caller, Rpc, durations};
use bytes::Bytes;
use rusd_etcd_files::{BackupError, Checksum, Export};
use rusd_messages::mvcc::PinState;
use rusd_messages::{Overload, Reply};
use rusd_process::MemoryUse;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_storage::{SlowReader, StorageError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tracing::{info, warn};

/// A little less than etcd's, so that the whole message fits into 32 KiB. For each larger message, Go's gRPC library
/// zeroes a buffer of 1 MiB.
const BLOB_BYTES: usize = (32 << 10) - 64;
/// Enough for the next piece to be made while one is sent.
const BLOBS_AHEAD: usize = 32;
/// For a client to take the next blob.
const PATIENCE: Duration = Duration::from_secs(120);
/// Each has a copy of all leases and users.
const AT_ONCE_MAX: usize = 8;
/// The memory of one snapshot whose values have the default maximum size.
const MEMORY_BYTES: u64 = 12 << 20;
/// Why a download whose pin was ended fails.
const ENDED: &str = "the member has ended this download, because the compacted history that it kept exceeded the \
                     quota, filled the disk or delayed a physical compaction. Download it again, over a faster \
                     connection or during fewer writes";

type Blob = Result<pb::SnapshotResponse, EtcdError>;

/// What a snapshot is sent as.
pub type Blobs = ReceiverStream<Blob>;

/// The snapshots under way. The lock makes simultaneous callers count each other.
#[derive(Debug)]
pub(crate) struct Snapshots(Mutex<Arc<Semaphore>>);

impl Default for Snapshots {
    fn default() -> Self {
        Self(Mutex::new(Arc::new(Semaphore::new(AT_ONCE_MAX))))
    }
}

impl Snapshots {
    /// Admits the first snapshot always, and further ones if they have room. Those under way count again, because they
    /// may not have reached their large values yet.
    fn admit(&self, room_bytes: u64) -> Option<OwnedSemaphorePermit> {
        let places = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let others = (AT_ONCE_MAX - places.available_permits()) as u64;
        let place = places.clone().try_acquire_owned().ok()?;
        (others * MEMORY_BYTES <= room_bytes).then_some(place)
    }
}

impl Api {
    /// Sends a state with every write that was acknowledged before the call. `barrier.rs` has the exceptions.
    pub async fn snapshot(
        &self,
        caller: &Caller,
        _: pb::SnapshotRequest,
    ) -> Result<Answers<Blobs>, EtcdError> {
        self.streaming(Rpc::Snapshot, caller, async {
            let place = self.snapshots.admit(MemoryUse::now().room_bytes());
            let place = place.ok_or_else(|| Overload::Snapshots.refuse())?;
            let mut proven = caller.clone();
            Authorizer::of(&self.context).prove(&mut proven)?;
            self.pass_snapshot_barrier(caller).await?;
            let (context, caller) = (self.context.clone(), caller.clone());
            let export = Maintenance::of(&context).export().await?;
            let (blobs, stream) = mpsc::channel(BLOBS_AHEAD);
            // The checksum, or why there is none, never waits for room.
            let last = blobs
                .clone()
                .try_reserve_owned()
                .map_err(|_| EtcdError::Stopped)?;
            rusd_messages::spawn(async move {
                let auth = Authorizer::of(&context);
                let is_root = || auth.check_again(&mut proven, |may| may.root());
                let end = tokio::select! {
                    // The first check follows the pin, which may have writes from after a withdrawal.
                    biased;
                    _ = auth.until_denied(is_root) => Err(access_changed()),
                    end = Maintenance::of(&context).send_image(&caller, export, &blobs) => end,
                    () = blobs.closed() => return,
                };
                drop(place);
                last.send(
                    end.inspect_err(|error| warn!(%error, "failed to send snapshot to client")),
                );
            });
            Ok(Blobs::new(stream))
        })
        .await
    }
}

fn failed(error: BackupError) -> EtcdError {
    EtcdError::Snapshot(error.to_string())
}

impl Maintenance<'_> {
    async fn export(self) -> Result<Export, EtcdError> {
        let (reply, pin) = Reply::channel();
        self.pin().tell(PinState { reply }).map_err(refused)?;
        let pin = self.consensus().at_length(unfailing(pin), || true).await?;
        let export = Export::new(pin.into_snapshot().for_reader(SlowReader::Download));
        let export = export.map_err(failed)?;
        Ok(export.in_one_pass())
    }

    /// Returns the message that is to follow it.
    async fn send_image(self, caller: &Caller, export: Export, blobs: &mpsc::Sender<Blob>) -> Blob {
        let (started, version) = (Instant::now(), export.storage_version().to_owned());
        let message = |blob, remaining_bytes| pb::SnapshotResponse {
            header: None,
            remaining_bytes,
            blob,
            version: version.clone(),
        };
        let (mut checksum, mut sent_bytes) = (Checksum::default(), 0);
        let (mut next, mut export) = self.next_piece(caller, export).await?;
        while let Some((piece, total_bytes)) = next.zip(export.total_bytes()) {
            let send = async {
                for blob in piece.chunks(BLOB_BYTES) {
                    sent_bytes += blob.len() as u64;
                    let blob = message(
                        piece.slice_ref(blob),
                        total_bytes.saturating_sub(sent_bytes),
                    );
                    let sent = blobs.send_timeout(Ok(blob), PATIENCE).await;
                    sent.map_err(|_| {
                        EtcdError::Snapshot("the client has stopped reading".to_owned())
                    })?;
                }
                Ok(())
            };
            // Without SHA instructions, the checksum takes longer than all the rest.
            let add = self.add(caller, checksum, piece.clone());
            (checksum, (next, export), ()) =
                tokio::try_join!(add, self.next_piece(caller, export), send)?;
        }
        durations::sent_snapshot(started);
        // etcd's words.
        info!(total_bytes = sent_bytes, took = ?started.elapsed(), "successfully sent database snapshot to client");
        Ok(message(checksum.finish(), 0))
    }

    /// Lends the image to the readers until they have a piece that is not empty, or its end.
    async fn next_piece(
        self,
        caller: &Caller,
        export: Export,
    ) -> Result<(Option<Bytes>, Export), EtcdError> {
        let mut lent = Some(export);
        let piece = self.readers().in_turns(caller, move |_| {
            match lent.as_mut().and_then(Export::next).transpose() {
                Ok(Some(piece)) if piece.is_empty() => Ok(Step::More(0)),
                Ok(piece) => Ok(Step::of(lent.take().map(|export| (piece, export)), || 0)),
                Err(BackupError::Storage(StorageError::Superseded)) => {
                    Err(EtcdError::Snapshot(ENDED.to_owned()).into())
                }
                Err(BackupError::Storage(error)) => Err(error.into()),
                Err(error) => Err(failed(error).into()),
            }
        });
        piece.await
    }

    /// Has the readers add a piece to the checksum.
    async fn add(
        self,
        caller: &Caller,
        mut checksum: Checksum,
        piece: Bytes,
    ) -> Result<Checksum, EtcdError> {
        let step = move |_: &_| {
            checksum.add(&piece);
            Ok(Step::Done(std::mem::take(&mut checksum)))
        };
        self.readers().in_turns(caller, step).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_snapshots_need_memory() {
        let admitted = [0, 11, 12, 60, 1000].map(|room_mib| {
            let snapshots = Snapshots::default();
            let places = (0..10).filter_map(|_| snapshots.admit(room_mib << 20));
            Vec::from_iter(places).len()
        });
        assert_eq!(admitted, [1, 1, 2, 6, 8]);
    }
}
