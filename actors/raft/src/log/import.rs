//! Fills a new log with the Raft state of a member that ran etcd until now.

use super::{Append, CHECK_BYTES, Conf, Identity, Log, LogError, Truncated, Vote, state};
use crate::conf_change::is_conf_change;
use protobuf::ProtobufEnum;
use raft::eraftpb::{Entry, EntryType};
use rusd_proto::{Incarnation, raftpb};

/// All of an imported log but its entries.
#[derive(Clone, Debug)]
pub struct Imported {
    /// Whose log it is.
    pub identity: Identity,
    /// The hard state. The import finds the newest membership change itself.
    pub vote: Vote,
    /// The entry before the first.
    pub truncated: Truncated,
    /// The last entry that the storage has applied.
    pub applied: u64,
    /// The configuration as of that entry.
    pub conf: raftpb::ConfState,
    /// The first start has an incarnation above this number.
    pub incarnation: u64,
}

impl Log {
    /// Fills an empty log and syncs it. This is not atomic: after a crash the caller must discard the log.
    pub fn import<E: From<LogError>>(
        &mut self,
        imported: Imported,
        entries: impl Iterator<Item = Result<raftpb::Entry, E>>,
    ) -> Result<(), E> {
        if self.identity.is_some() {
            let path = self.config.dir.clone();
            return Err(LogError::AlreadyBootstrapped { path }.into());
        }
        let incarnation = state::encode_incarnation(Incarnation {
            number: imported.incarnation,
            mark: 0,
        });
        let notes = [
            (state::IDENTITY_KEY, imported.identity.encode(self.version)),
            (state::INCARNATION_KEY, incarnation),
        ];
        let mut writer = self.writer();
        let reset = Append::reset(imported.truncated, imported.vote, Conf::default());
        writer.write_notes(&reset, &notes)?;

        let (mut append, mut vote) = (Append::default(), imported.vote);
        for entry in entries {
            let entry = self.converted(entry?)?;
            if is_conf_change(&entry) {
                vote.last_conf_change = entry.index;
            }
            append.entry_bytes += super::tail::size_of(&entry);
            append.entries.push(entry);
            if append.entry_bytes as u64 >= CHECK_BYTES {
                writer.write(&std::mem::take(&mut append))?;
            }
        }
        let mut conf = Conf {
            index: imported.applied,
            ..Conf::default()
        };
        conf.state.voters = imported.conf.voters;
        conf.state.learners = imported.conf.learners;
        writer.write(&Append {
            vote: Some(vote),
            conf: Some(Box::new(conf)),
            must_sync: true,
            ..append
        })?;
        self.load()?;
        Ok(())
    }

    fn converted(&self, entry: raftpb::Entry) -> Result<Entry, LogError> {
        let kind = EntryType::from_i32(entry.r#type).ok_or_else(|| {
            let reason = format!("entry {} has the type {}", entry.index, entry.r#type);
            LogError::damaged(&self.config.dir, reason)
        })?;
        let mut converted = Entry {
            term: entry.term,
            index: entry.index,
            data: entry.data,
            ..Entry::default()
        };
        converted.set_entry_type(kind);
        Ok(converted)
    }
}
