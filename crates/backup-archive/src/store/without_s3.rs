//! A build without the feature `s3` opens no bucket.

use super::{Access, Notice};
use crate::Result;
use crate::location::Bucket;
use std::sync::{Arc, OnceLock};

#[derive(Default)]
pub(super) struct Contact {
    pub notice: OnceLock<Notice>,
}

impl Contact {
    pub fn clock(&self) -> Option<u64> {
        None
    }
}

pub(super) fn open(
    bucket: &Bucket,
    _user: (Access, Arc<Contact>),
    _variables: impl Iterator<Item = (String, String)>,
) -> Result<super::Opened> {
    Err(bucket.cloud.not_built())
}
