//! Keeps an encrypted archive encrypted, and starts a base snapshot for new recipients.
//!
//! An uploader announces its recipients in a note before it uploads anything for them.

use super::{Activity, Core, State};
use rusd_backup_archive::{ArchiveError, Kind, Note, Remark, Timeline};

/// A former uploader with other recipients stops within this many paces. The new base snapshot waits for that.
const HANDOVER_PACES: u64 = 10;

fn fingerprint(note: Option<Note>) -> u32 {
    match note.map(|note| note.remark) {
        Some(Remark::Keys { fingerprint, .. }) => fingerprint,
        _ => 0,
    }
}

impl Core {
    /// Whether this member would continue an encrypted archive in plain text, and no operator has asked for that.
    pub(super) fn lacks_recipients(&self) -> bool {
        let is_asked = self.request().is_some_and(|it| it.ends_encryption);
        self.options.recipients == 0 && self.overview.is_encrypted && !is_asked
    }

    pub(super) fn check_encryption(&mut self) {
        if !self.lacks_recipients() {
            return self.failures.clear(Activity::Encryption);
        }
        self.follow();
        let text = "the archive is encrypted and this member has no --backup-recipient, so it uploads nothing: give \
                    it the recipients of the other members, or run `rusdctl backup now --end-encryption`";
        let error = Err::<(), _>(ArchiveError::new(Kind::Settings, text));
        self.failures.note(Activity::Encryption, error, self.now_ms);
    }

    /// The note that this member must write before it uploads.
    pub(super) fn announcement(&self) -> Option<Note> {
        let (own, noted) = (self.options.recipients, self.news.keys);
        let is_noted = own == fingerprint(noted) && (own != 0 || !self.overview.is_encrypted);
        let is_needed = self.state.uploads() && !is_noted && !self.lacks_recipients();
        let head = self.head.filter(|_| is_needed)?;
        let latest_ms = (self.overview.base_ms).max(noted.map_or(0, |it| it.time_ms));
        Some(Note {
            timeline: head.timeline,
            time_ms: head.tip.point.time_ms.max(latest_ms + 1),
            remark: Remark::Keys {
                index: head.tip.point.index,
                fingerprint: own,
            },
        })
    }

    /// If the newest base snapshot is older than the recipients: when to start the next, and its earliest time.
    pub(super) fn rekeying(&self, timeline: &Timeline) -> Option<(u64, u64)> {
        let (Some(note), State::Uploading(uploader)) = (self.news.keys, self.state) else {
            return None;
        };
        let is_done = (timeline.bases.last()).is_some_and(|it| it.point.time_ms >= note.time_ms);
        let wait_ms = self.paces_ms(HANDOVER_PACES * u64::from(self.sample.members > 1));
        (!is_done).then_some((uploader.sole_since_ms + wait_ms, note.time_ms))
    }
}
