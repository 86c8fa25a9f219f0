//! Messages to the backup actor.

use crate::Reply;

/// `rusdctl backup now`.
#[derive(Debug)]
pub struct BackUp {
    /// What is asked.
    pub order: Order,
    /// Is answered at once.
    pub reply: Reply<Standing>,
}

/// An order to back up all that the member has applied, or a question about one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Order {
    /// Identifies an order that is under way. 0 begins one.
    pub ticket: u64,
    /// Start a timeline although the archive has the backup of other data.
    pub takes_over: bool,
    /// Continue an encrypted archive in plain text.
    pub ends_encryption: bool,
    /// Then restore the newest point, and compare it with the member's state.
    pub proves: bool,
}

/// How far an [`Order`] has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is under way.
    Running {
        /// To ask again with.
        ticket: u64,
        /// Whether the member uploads yet.
        is_uploading: bool,
        /// Whether only the proof remains.
        is_proving: bool,
        /// The error that the member is retrying after.
        failure: Option<String>,
    },
    /// This base snapshot is restorable, and a proof that was asked for has passed.
    Done {
        /// Its timeline.
        timeline: u32,
        /// Its revision.
        revision: i64,
    },
    /// It cannot succeed, for this reason.
    Refused(String),
    /// The ticket is that of an order which was dropped, or of an earlier process.
    Unknown,
}
