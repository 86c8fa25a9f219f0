//! Finds the HTTP/2 frame headers in one direction of a connection, however its bytes are split.

pub(super) const HEADER_BYTES: usize = 9;

pub(super) const DATA: u8 = 0x0;
pub(super) const HEADERS: u8 = 0x1;
pub(super) const RST_STREAM: u8 = 0x3;
pub(super) const PING: u8 = 0x6;
pub(super) const WINDOW_UPDATE: u8 = 0x8;
pub(super) const END_STREAM_FLAG: u8 = 0x1;
pub(super) const ACK_FLAG: u8 = 0x1;
pub(super) const PADDED_FLAG: u8 = 0x8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
}

#[derive(Clone, Debug, Default)]
pub(super) struct FrameScanner {
    header: [u8; HEADER_BYTES],
    header_len: usize,
    payload_left: usize,
}

impl FrameScanner {
    pub(super) fn at_boundary(&self) -> bool {
        self.header_len == 0 && self.payload_left == 0
    }

    /// What is left of the current frame. Right after a header this is the length of its payload.
    pub(super) fn payload_left(&self) -> usize {
        self.payload_left
    }

    /// Consumes bytes through the end of the next header. Returns None if they run out before that.
    pub(super) fn next(&mut self, bytes: &mut &[u8]) -> Option<FrameHeader> {
        let skipped = self.payload_left.min(bytes.len());
        self.payload_left -= skipped;
        let rest = &bytes[skipped..];
        let (head, rest) = rest.split_at(rest.len().min(HEADER_BYTES - self.header_len));
        *bytes = rest;
        self.header[self.header_len..][..head.len()].copy_from_slice(head);
        self.header_len += head.len();
        if self.header_len < HEADER_BYTES {
            return None;
        }
        let [l0, l1, l2, kind, flags, s0, s1, s2, s3] = self.header;
        self.header_len = 0;
        self.payload_left = usize::from(l0) << 16 | usize::from(l1) << 8 | usize::from(l2);
        Some(FrameHeader {
            kind,
            flags,
            stream: u32::from_be_bytes([s0, s1, s2, s3]) & 0x7fff_ffff,
        })
    }

    pub(super) fn scan(&mut self, mut bytes: &[u8], mut on_frame: impl FnMut(FrameHeader)) {
        while let Some(frame) = self.next(&mut bytes) {
            on_frame(frame);
        }
    }
}
