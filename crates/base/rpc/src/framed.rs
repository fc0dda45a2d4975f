//! Length-prefixed frames, and the head of a request. Format: `docs/internals/formats/framed-reads.md`.

use crate::frame::{AlignedFrame, FRAME_BYTES_MAX, Frame};
use bytes::{Buf, BufMut, Bytes};
use lakeport_env::AlignedBuf;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Bytes that are encrypted for one vectored write, instead of the 64 KiB of rustls.
pub(crate) const WRITE_BYTES: usize = 256 * 1024;
pub(crate) const TOO_LARGE: &str = "a frame exceeds the size limit";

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

fn check_size(len: usize) -> io::Result<()> {
    if len <= FRAME_BYTES_MAX { Ok(()) } else { Err(io::Error::other(TOO_LARGE)) }
}

pub(crate) fn put_lengths(out: &mut Vec<u8>, frame: &Frame) -> io::Result<()> {
    check_size(frame.len())?;
    for part in [&frame.head, &frame.body] {
        out.put_u32(u32::try_from(part.len()).map_err(io::Error::other)?);
    }
    Ok(())
}

/// Reads one frame, and calls `progress` as its parts arrive. Not cancel safe.
pub(crate) async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    progress: impl Fn(),
) -> io::Result<AlignedFrame> {
    let head_len = stream.read_u32().await? as usize;
    let body_len = stream.read_u32().await? as usize;
    check_size(head_len.saturating_add(body_len))?;
    let mut head = vec![0u8; head_len];
    let mut body = AlignedBuf::unfilled(body_len);
    for part in [&mut head[..], &mut body[..]] {
        let mut filled = 0;
        while filled < part.len() {
            match stream.read(&mut part[filled..]).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                len => filled += len,
            }
            progress();
        }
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
        let frame = request().encode();
        put_lengths(&mut bytes, &frame).unwrap();
        bytes.put(frame.head.chain(frame.body));
        assert_eq!(bytes, VERSION_1);
        let frame = read(&mut &bytes[..], || ()).await.unwrap();
        assert_eq!(Request::decode(frame.into()), Some(request()));
    }

    #[tokio::test]
    async fn truncated_and_oversized_frames_are_errors() {
        for len in 0..VERSION_1.len() {
            assert!(read(&mut &VERSION_1[..len], || ()).await.is_err(), "{len}");
        }
        for end in 8..22 {
            assert_eq!(Request::decode(Frame::of(&VERSION_1[8..end])), None);
        }
        let error = read(&mut &[0xff; 8][..], || ()).await.unwrap_err();
        assert!(error.to_string().contains("size limit"), "{error}");
    }
}
