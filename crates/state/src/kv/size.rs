//! How large a reply may become (G-10).

use rusd_proto::EtcdError;
use rusd_proto::error::REPLY_BYTES_MAX;

/// What a record takes in memory beside its bytes, and in the reply at most.
pub(super) const RECORD_OVERHEAD_BYTES: u64 = 64;

/// The size of a reply in the making. It is known before the records are read.
#[derive(Debug, Default)]
pub struct ReplySize {
    bytes: u64,
    records: u64,
}

impl ReplySize {
    /// The reply gets one more record. An error once it is more than can be sent.
    pub(crate) fn add(&mut self, record_bytes: usize) -> Result<(), EtcdError> {
        self.bytes += record_bytes as u64;
        self.records += 1;
        self.announce(0)
    }

    /// So many bytes will come for certain. An error if that is too much: then nothing need be read to know it.
    pub(crate) fn announce(&self, bytes: u64) -> Result<(), EtcdError> {
        let bytes = self.bytes.saturating_add(bytes);
        if bytes > REPLY_BYTES_MAX {
            return Err(EtcdError::ReplyTooLarge(bytes));
        }
        Ok(())
    }

    /// The size of the records alone.
    pub fn record_bytes(&self) -> u64 {
        self.bytes
    }

    /// The memory that the records take.
    pub fn held_bytes(&self) -> u64 {
        self.bytes + self.records * RECORD_OVERHEAD_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn g_10_a_reply_that_could_not_be_sent_is_not_made() {
        let mut size = ReplySize::default();
        assert_eq!(size.add(REPLY_BYTES_MAX as usize), Ok(()));
        let error = EtcdError::ReplyTooLarge(REPLY_BYTES_MAX + 1);
        assert_eq!(size.announce(1), Err(error.clone()));
        assert_eq!(size.add(1), Err(error.clone()));
        let text = "grpc: trying to send message larger than max (2147483648 vs. 2147483647)";
        assert_eq!(error.to_string(), text);
    }
}
