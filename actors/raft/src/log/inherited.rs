//! What a member takes over from the etcd members of its cluster. It is in the log, so it survives a lost store.

use super::{Append, Log, LogError, REGION, state};
use rusd_proto::apply_mode::ApplyMode;
use rusd_proto::release::Release;

/// See the module. The default is that of a member that has taken over nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Inherited {
    /// The apply mode at the start of the log.
    pub first_mode: ApplyMode,
    /// The version to report without `--report-version`.
    pub version: Option<Release>,
}

impl Inherited {
    /// The record: `MODE`, or `MODE VERSION`.
    pub(super) fn note(self) -> (&'static [u8], Vec<u8>) {
        let text = match self.version {
            Some(version) => format!("{} {version}", self.first_mode),
            None => self.first_mode.to_string(),
        };
        (state::INHERITED_KEY, text.into_bytes())
    }
}

impl Log {
    /// The error is the text of a record that this build does not understand.
    pub fn inherited(&self) -> Result<Inherited, String> {
        let Some(bytes) = self.engine.get(REGION, state::INHERITED_KEY) else {
            return Ok(Inherited::default());
        };
        let text = String::from_utf8_lossy(&bytes);
        let mut words = text.split(' ');
        let first_mode = words.next().unwrap_or_default().parse();
        match (first_mode, words.next().map(str::parse).transpose()) {
            (Ok(first_mode), Ok(version)) => Ok(Inherited {
                first_mode,
                version,
            }),
            _ => Err(text.to_string()),
        }
    }

    /// Stores it durably in a log that has been bootstrapped.
    pub fn inherit(&mut self, inherited: Inherited) -> Result<(), LogError> {
        let append = Append {
            must_sync: true,
            ..Append::default()
        };
        self.writer().write_notes(&append, &[inherited.note()])
    }
}
