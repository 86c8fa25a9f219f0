//! The sending half of a WebSocket. Each message is one frame, because some clients do not join continuation frames.
//!
//! tungstenite would copy a whole frame into a buffer that never shrinks. This writes the payload as it comes.

use rusd_net::listen::memory::Share;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::OpCode;

/// Each write of this size counts as progress of the client. The first is copied, to share a packet with the header.
const WRITE_BYTES: usize = 16 * 1024;

/// See the module.
pub(super) struct Frames<W> {
    io: W,
    share: Arc<Share>,
    /// What the open frame still lacks. None between frames. It stays set after a failed or cancelled write.
    missing_bytes: Option<u64>,
}

impl<W: AsyncWrite + Unpin> Frames<W> {
    pub(super) fn new(io: W, share: Arc<Share>) -> Self {
        Self {
            io,
            share,
            missing_bytes: None,
        }
    }

    /// Sends a whole frame.
    pub(super) async fn send(&mut self, opcode: OpCode, payload: &[u8]) -> io::Result<()> {
        self.begin(opcode, payload.len() as u64, payload).await?;
        self.end()
    }

    /// Opens a frame of `length` bytes, and sends the first of them. Fails if the previous frame is unfinished.
    pub(super) async fn begin(
        &mut self,
        opcode: OpCode,
        length: u64,
        start: &[u8],
    ) -> io::Result<()> {
        if self.missing_bytes.is_some() {
            return Err(io::Error::other("the previous frame is unfinished"));
        }
        let (first, rest) = start.split_at(start.len().min(WRITE_BYTES));
        let missing = length.checked_sub(first.len() as u64);
        self.missing_bytes = Some(missing.ok_or_else(wrong_length)?);
        let header = FrameHeader {
            opcode,
            ..FrameHeader::default()
        };
        let mut packet = Vec::with_capacity(header.len(length) + first.len());
        header
            .format(length, &mut packet)
            .map_err(io::Error::other)?;
        packet.extend_from_slice(first);
        self.write(&packet).await?;
        self.append(rest).await
    }

    /// Sends more of the open frame.
    pub(super) async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let missing = (self.missing_bytes).and_then(|it| it.checked_sub(bytes.len() as u64));
        self.missing_bytes = Some(missing.ok_or_else(wrong_length)?);
        for piece in bytes.chunks(WRITE_BYTES) {
            self.write(piece).await?;
        }
        self.io.flush().await
    }

    /// Closes the open frame. Fails unless it has the length that its header says.
    pub(super) fn end(&mut self) -> io::Result<()> {
        let complete = self.missing_bytes.take_if(|missing| *missing == 0);
        complete.map(drop).ok_or_else(wrong_length)
    }

    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.io.write_all(bytes).await?;
        self.share.moved();
        Ok(())
    }
}

fn wrong_length() -> io::Error {
    io::Error::other("the payload does not match the length of its frame")
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use rusd_net::listen::memory::Memory;
    use tokio_tungstenite::tungstenite::protocol::frame::coding::{Control, Data};

    const TEXT: OpCode = OpCode::Data(Data::Text);
    const PONG: OpCode = OpCode::Control(Control::Pong);

    fn frames<W: AsyncWrite + Unpin>(io: W) -> Frames<W> {
        Frames::new(
            io,
            Arc::new(Memory::new(&rusd_messages::MemoryBudget::AMPLE.clients)).share(),
        )
    }

    #[tokio::test]
    async fn p_09_the_parts_of_a_message_share_one_frame() {
        let mut frames = frames(Vec::new());
        frames
            .begin(TEXT, 0x1_0001, &vec![b'a'; 0x1_0000])
            .await
            .unwrap();
        frames.append(b"b").await.unwrap();
        frames.end().unwrap();
        frames.send(PONG, b"c").await.unwrap();
        let (header, rest) = frames.io.split_at(10);
        assert_eq!(header, [0x81, 127, 0, 0, 0, 0, 0, 1, 0, 1]);
        assert_eq!(&rest[0xffff..], b"ab\x8a\x01c");
    }

    #[tokio::test]
    async fn nothing_else_enters_an_unfinished_frame() {
        let mut short = frames(Vec::new());
        short.begin(TEXT, 3, b"a").await.unwrap();
        assert!(short.append(b"bcd").await.is_err() && short.end().is_err());
        assert!(short.send(PONG, b"").await.is_err());
        assert_eq!(short.io, b"\x81\x03a");

        let (io, _client) = tokio::io::duplex(3);
        let mut cancelled = frames(io);
        assert!(cancelled.send(TEXT, b"abc").now_or_never().is_none());
        assert!(cancelled.send(PONG, b"").now_or_never().unwrap().is_err());
    }
}
