use crate::framed::TOO_LARGE;
use bytes::{Buf, BufMut, Bytes};
use lakeport_env::AlignedBuf;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// The largest frame, head and body. Shards and commands travel in 4 MiB at most; the longest is the
/// trailer of a parity shard of 5 GiB, which has the hashes of three shards: 8 MiB.
pub const FRAME_BYTES_MAX: usize = 10 * 1024 * 1024;

/// Bytes in front of the head: its length.
const PREFIX_LEN: usize = 4;

/// What one message carries: a small head that says what it is, and a body that is copied nowhere on
/// its way into the connection's buffer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frame {
    /// What it is, encoded by who sends it.
    pub head: Bytes,
    /// Bytes that belong to it.
    pub body: Bytes,
}

impl Frame {
    pub fn of(head: impl Into<Bytes>) -> Self {
        Self { head: head.into(), body: Bytes::new() }
    }

    /// Bytes of both parts.
    pub fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A frame that has arrived, with its body in a buffer that a drive takes as it is.
#[derive(Debug)]
pub struct AlignedFrame {
    /// What it is, encoded by who sent it.
    pub head: Bytes,
    /// Bytes that belong to it.
    pub body: AlignedBuf,
}

impl From<Frame> for AlignedFrame {
    /// Copies the body.
    fn from(frame: Frame) -> Self {
        Self { head: frame.head, body: AlignedBuf::from_slice(&frame.body) }
    }
}

impl From<AlignedFrame> for Frame {
    fn from(frame: AlignedFrame) -> Self {
        Self { head: frame.head, body: Bytes::from_owner(frame.body) }
    }
}

/// Frames as gRPC messages: `u32` length of the head, head, body.
pub(crate) struct FrameCodec;

impl Codec for FrameCodec {
    type Encode = Frame;
    type Decode = Frame;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for FrameCodec {
    type Item = Frame;
    type Error = Status;

    fn encode(&mut self, frame: Frame, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let too_large = || Status::internal(TOO_LARGE);
        if frame.len() > FRAME_BYTES_MAX {
            return Err(too_large());
        }
        let head_len = u32::try_from(frame.head.len()).map_err(|_| too_large())?;
        out.reserve(PREFIX_LEN + frame.len());
        out.put_u32(head_len);
        out.put_slice(&frame.head);
        out.put_slice(&frame.body);
        Ok(())
    }
}

impl Decoder for FrameCodec {
    type Item = Frame;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Frame>, Status> {
        // Also of an answer, and then the peer has acted: no word that would say otherwise.
        let cut = || Status::internal("a frame is truncated");
        if from.remaining() < PREFIX_LEN {
            return Err(cut());
        }
        let head_len = from.get_u32() as usize;
        if from.remaining() < head_len {
            return Err(cut());
        }
        let head = from.copy_to_bytes(head_len);
        Ok(Some(Frame { head, body: from.copy_to_bytes(from.remaining()) }))
    }
}
