//! Length-prefixed frames without HTTP/2, one call at a time. Format: `docs/internals/formats/framed-reads.md`.
//!
//! It has no error responses. Either end closes the connection instead, and the caller repeats the call over gRPC.

use crate::frame::{AlignedFrame, FRAME_BYTES_MAX, Frame};
use bytes::{Buf, BufMut, Bytes};
use lakeport_env::AlignedBuf;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// How long a client keeps an unused connection. The server waits twice as long.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Framed connections that a node opens, and that it accepts, by default. One that sends has a buffer of 256 KiB.
pub const FRAMED_CONNECTIONS_MAX: usize = 512;
/// Encrypted before each system call, instead of the 64 KiB of rustls.
pub(crate) const WRITE_BYTES: usize = 256 * 1024;
/// Progress is reported in steps of this size, which take half a second at 1 Mbit/s.
const PROGRESS_BYTES: usize = 64 * 1024;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Request {
    /// What is left of the caller's time.
    pub(crate) allowed: Duration,
    pub(crate) service: String,
    pub(crate) method: String,
    pub(crate) frame: Frame,
}

impl Request {
    pub(crate) fn encode(self) -> Frame {
        let mut head = Vec::new();
        head.put_u32(u32::try_from(self.allowed.as_millis()).unwrap_or(u32::MAX));
        for name in [self.service, self.method] {
            head.put_slice(name.as_bytes());
            head.put_u8(0);
        }
        head.put_slice(&self.frame.head);
        Frame { head: head.into(), body: self.frame.body }
    }

    pub(crate) fn decode(mut frame: Frame) -> Option<Self> {
        let name = |head: &mut Bytes| {
            let name = head.split_to(head.iter().position(|byte| *byte == 0)?);
            head.advance(1);
            String::from_utf8(name.to_vec()).ok()
        };
        Some(Self {
            allowed: Duration::from_millis(frame.head.try_get_u32().ok()?.into()),
            service: name(&mut frame.head)?,
            method: name(&mut frame.head)?,
            frame,
        })
    }
}

pub(crate) fn check_size(len: usize) -> io::Result<()> {
    match len <= FRAME_BYTES_MAX {
        true => Ok(()),
        false => Err(io::Error::other("a frame exceeds the size limit")),
    }
}

pub(crate) fn put_lengths(out: &mut Vec<u8>, frame: &Frame) -> io::Result<()> {
    check_size(frame.len())?;
    for part in [&frame.head, &frame.body] {
        out.put_u32(u32::try_from(part.len()).map_err(io::Error::other)?);
    }
    Ok(())
}

pub(crate) async fn write(stream: &mut (impl AsyncWrite + Unpin), frame: Frame) -> io::Result<()> {
    let mut lengths = Vec::new();
    put_lengths(&mut lengths, &frame)?;
    let mut bytes = Bytes::from(lengths).chain(frame.head).chain(frame.body);
    stream.write_all_buf(&mut bytes).await?;
    stream.flush().await
}

pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<AlignedFrame> {
    read_reporting(stream, || ()).await
}

/// As [`read`], and calls `progress` as parts of the frame arrive.
pub(crate) async fn read_reporting(
    stream: &mut (impl AsyncRead + Unpin),
    progress: impl Fn(),
) -> io::Result<AlignedFrame> {
    let head_len = stream.read_u32().await? as usize;
    let body_len = stream.read_u32().await? as usize;
    check_size(head_len.saturating_add(body_len))?;
    let (mut head, mut body) = (vec![0u8; head_len], AlignedBuf::unfilled(body_len));
    for part in head.chunks_mut(PROGRESS_BYTES).chain(body.chunks_mut(PROGRESS_BYTES)) {
        progress();
        stream.read_exact(part).await?;
    }
    Ok(AlignedFrame { head: head.into(), body })
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &[u8] = include_bytes!("../tests/data/v1/request.bin");

    fn request() -> Request {
        Request {
            allowed: Duration::from_secs(1),
            service: "shard".to_owned(),
            method: "ask".to_owned(),
            frame: Frame { head: "h\0ad".into(), body: "by".into() },
        }
    }

    #[tokio::test]
    async fn version_1_is_stable() {
        let mut bytes = Vec::new();
        write(&mut bytes, request().encode()).await.unwrap();
        assert_eq!(bytes, VERSION_1);
        let frame = read(&mut &bytes[..]).await.unwrap();
        assert_eq!(Request::decode(frame.into()), Some(request()));
    }

    #[tokio::test]
    async fn truncated_and_oversized_frames_are_errors() {
        for len in 0..VERSION_1.len() {
            assert!(read(&mut &VERSION_1[..len]).await.is_err(), "{len}");
        }
        for end in 8..22 {
            assert_eq!(Request::decode(Frame::of(&VERSION_1[8..end])), None);
        }
        let error = read(&mut &[0xff; 8][..]).await.unwrap_err();
        assert!(error.to_string().contains("size limit"), "{error}");
    }
}
