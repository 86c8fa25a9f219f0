//! Errors of the archive.

use std::fmt::Display;
use thiserror::Error;

/// The result of an operation on an archive.
pub type Result<T> = std::result::Result<T, ArchiveError>;

/// The class of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The URL, a key or an environment variable cannot be used.
    Settings,
    /// The store rejects the credentials.
    Denied,
    /// An object, the bucket or the directory does not exist.
    Missing,
    /// An object to be created exists already.
    Exists,
    /// The store does not respond, or fails.
    Unavailable,
    /// An object is truncated, altered or misplaced.
    Damaged,
    /// Another cluster uses the archive.
    Foreign,
    /// The requested point is not restorable.
    Target,
    /// This machine or member has failed.
    Local,
}

impl Kind {
    /// A word for the label of a metric.
    pub fn label(self) -> &'static str {
        match self {
            Self::Settings => "settings",
            Self::Denied => "denied",
            Self::Missing => "missing",
            Self::Exists | Self::Unavailable => "unavailable",
            Self::Damaged | Self::Target => "damaged",
            Self::Foreign => "foreign",
            Self::Local => "local",
        }
    }
}

/// An error with a text for the operator. The text contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{text}")]
pub struct ArchiveError {
    /// Its class.
    pub kind: Kind,
    /// What has failed, and the remedy.
    pub text: String,
}

impl ArchiveError {
    /// An error of this class.
    pub fn new(kind: Kind, text: impl Display) -> Self {
        let text = text.to_string();
        Self { kind, text }
    }

    /// A failure of this machine or member.
    pub fn local(text: impl Display) -> Self {
        Self::new(Kind::Local, text)
    }

    pub(crate) fn settings(text: impl Display) -> Self {
        Self::new(Kind::Settings, text)
    }

    pub(crate) fn not_built(action: &str, feature: &str) -> Self {
        Self::settings(format!(
            "this build cannot {action}: build it with the cargo feature {feature}, which is on by default"
        ))
    }

    pub(crate) fn damaged(object: &str, reason: impl Display) -> Self {
        let text = format!("the object {object} is damaged: {reason}");
        Self::new(Kind::Damaged, text)
    }

    /// Appends a sentence.
    pub(crate) fn and(self, sentence: impl Display) -> Self {
        let text = format!("{}. {sentence}", self.text.trim_end_matches('.'));
        Self { text, ..self }
    }
}
