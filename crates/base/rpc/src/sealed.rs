//! Frames that are encrypted straight from and into their buffers, with keys from a TLS handshake. rustls would copy each
//! byte four times. Format: `docs/internals/formats/framed-reads.md`.
//!
//! **Invariant:** each direction of each connection has its own key, and a nonce is used once, even if a write is cancelled.

use crate::frame::{AlignedFrame, Frame};
use crate::framed::{check_size, put_lengths};
use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::Buf;
use lakeport_env::AlignedBuf;
use rustls::{ConnectionCommon, Side};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

const EXPORTER_LABEL: &[u8] = b"EXPORTER-lakeport-framed/2";
const KEY_BYTES: usize = 16;
const TAG_BYTES: usize = 16;
/// Small enough to stay in the processor's cache between the cipher and the socket.
const RECORD_BYTES: usize = 256 * 1024;
/// Below TLS's limit for one key (RFC 8446, 5.5). The connection then fails, and another takes its place.
const KEY_USE_MAX: u64 = 128 << 30;
/// Takes a head or a tag in one system call. Longer reads bypass it.
const READ_BUFFER_BYTES: usize = 2 * 1024;

/// A key, and the initial value of its nonces.
type Secret = [u8; KEY_BYTES + NONCE_LEN];

struct Direction {
    key: LessSafeKey,
    iv: [u8; NONCE_LEN],
    n_records: u64,
    n_bytes: u64,
}

impl Direction {
    fn new(secret: &Secret) -> io::Result<Self> {
        let key = UnboundKey::new(&AES_128_GCM, &secret[..KEY_BYTES]).map_err(io::Error::other)?;
        let iv = std::array::from_fn(|at| secret[KEY_BYTES + at]);
        Ok(Self { key: LessSafeKey::new(key), iv, n_records: 0, n_bytes: 0 })
    }

    fn next_nonce(&mut self, len: usize) -> io::Result<Nonce> {
        self.n_bytes += (len + TAG_BYTES) as u64;
        if self.n_bytes > KEY_USE_MAX {
            return Err(io::Error::other("the connection's key is used up"));
        }
        let mut nonce = self.iv;
        for (byte, counted) in nonce.iter_mut().rev().zip(self.n_records.to_le_bytes()) {
            *byte ^= counted;
        }
        self.n_records += 1;
        Ok(Nonce::assume_unique_for_key(nonce))
    }

    fn seal(
        &mut self,
        lengths: &[u8],
        plain: &[u8],
        out: &mut [u8],
    ) -> io::Result<[u8; TAG_BYTES]> {
        let (nonce, mut tag) = (self.next_nonce(plain.len())?, [0; TAG_BYTES]);
        self.key
            .seal_out_of_place_scatter(nonce, Aad::from(lengths), plain, out, &[], &mut tag)
            .map_err(io::Error::other)?;
        Ok(tag)
    }
}

/// After an error or a cancelled call, it must be dropped.
pub(crate) struct Sealed<S> {
    socket: BufReader<S>,
    sending: Direction,
    receiving: Direction,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Sealed<S> {
    /// Takes over a socket on which neither end sends further TLS records.
    pub(crate) fn after_tls<D>(
        socket: S,
        tls: &ConnectionCommon<D>,
        side: Side,
    ) -> io::Result<Self> {
        let export = |sender: &[u8]| {
            tls.export_keying_material(Secret::default(), EXPORTER_LABEL, Some(sender))
                .map_err(io::Error::other)
        };
        let (client, server) = (export(b"client")?, export(b"server")?);
        match side {
            Side::Client => Self::new(socket, &client, &server),
            Side::Server => Self::new(socket, &server, &client),
        }
    }

    fn new(socket: S, sending: &Secret, receiving: &Secret) -> io::Result<Self> {
        Ok(Self {
            socket: BufReader::with_capacity(READ_BUFFER_BYTES, socket),
            sending: Direction::new(sending)?,
            receiving: Direction::new(receiving)?,
        })
    }

    /// Returns when the peer closes the connection, or sends out of turn. Cancel safe.
    pub(crate) async fn closed(&mut self) {
        let _ = self.socket.read_u8().await;
    }

    pub(crate) async fn write(&mut self, frame: Frame) -> io::Result<()> {
        let (mut lengths, mut head) = (Vec::new(), vec![0; frame.head.len()]);
        put_lengths(&mut lengths, &frame)?;
        let tag = self.sending.seal(&lengths, &frame.head, &mut head)?;
        // It leaves with the first record of the body, if there is one.
        let mut start = Buf::chain(&lengths[..], &head[..]).chain(&tag[..]);
        let mut buffer = AlignedBuf::unfilled(frame.body.len().min(RECORD_BYTES));
        for plain in frame.body.chunks(RECORD_BYTES) {
            let record = &mut buffer[..plain.len()];
            let tag = self.sending.seal(&lengths, plain, record)?;
            self.socket
                .write_all_buf(&mut Buf::chain(&mut start, &*record).chain(&tag[..]))
                .await?;
        }
        self.socket.write_all_buf(&mut start).await?;
        self.socket.flush().await
    }

    /// Calls `progress` as parts of the frame arrive.
    pub(crate) async fn read(&mut self, progress: impl Fn()) -> io::Result<AlignedFrame> {
        let both = self.socket.read_u64().await?;
        let (lengths, head_len, body_len) =
            (both.to_be_bytes(), (both >> 32) as usize, (both & 0xffff_ffff) as usize);
        check_size(head_len.saturating_add(body_len))?;
        let (mut head, mut body) = (vec![0u8; head_len], AlignedBuf::unfilled(body_len));
        for record in std::iter::once(&mut head[..]).chain(body.chunks_mut(RECORD_BYTES)) {
            let (mut rest, mut tag) = (&mut *record, [0; TAG_BYTES]);
            while !rest.is_empty() {
                progress();
                if self.socket.read_buf(&mut rest).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            self.socket.read_exact(&mut tag).await?;
            let nonce = self.receiving.next_nonce(record.len())?;
            let opened = self.receiving.key.open_in_place_separate_tag(
                nonce,
                Aad::from(lengths),
                &tag,
                record,
            );
            opened.map_err(|_| io::Error::other("a record failed its authentication"))?;
        }
        Ok(AlignedFrame { head: head.into(), body })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    /// Encrypted by another implementation of AES-GCM.
    const VERSION_2: &[u8] = include_bytes!("../tests/data/v2/sealed.bin");

    fn end(bytes: &[u8], sending: u8, receiving: u8) -> Sealed<Cursor<Vec<u8>>> {
        Sealed::new(Cursor::new(bytes.to_vec()), &[sending; 28], &[receiving; 28]).unwrap()
    }

    async fn written(frames: &[Frame]) -> Vec<u8> {
        let mut sender = end(&[], 1, 2);
        for frame in frames {
            sender.write(frame.clone()).await.unwrap();
        }
        sender.socket.into_inner().into_inner()
    }

    #[tokio::test]
    async fn version_2_is_stable() {
        assert_eq!(written(&[Frame { head: "head".into(), body: "body".into() }]).await, VERSION_2);
    }

    #[tokio::test]
    async fn frames_of_any_length_arrive() {
        let frames = [0, 1, RECORD_BYTES, 2 * RECORD_BYTES + 1].map(|len| Frame {
            head: vec![7; len % 5].into(),
            body: (0..=250).cycle().take(len).collect(),
        });
        let mut receiver = end(&written(&frames).await, 2, 1);
        for frame in frames {
            assert_eq!(Frame::from(receiver.read(|| ()).await.unwrap()), frame);
        }
    }

    #[tokio::test]
    async fn changed_truncated_reflected_and_replayed_frames_are_errors() {
        for at in 0..VERSION_2.len() {
            let mut changed = VERSION_2.to_vec();
            changed[at] ^= 4;
            assert!(end(&changed, 2, 1).read(|| ()).await.is_err(), "{at}");
            assert!(end(&VERSION_2[..at], 2, 1).read(|| ()).await.is_err(), "{at}");
        }
        assert!(end(VERSION_2, 1, 2).read(|| ()).await.is_err());
        let mut receiver = end(&VERSION_2.repeat(2), 2, 1);
        assert!(receiver.read(|| ()).await.is_ok());
        assert!(receiver.read(|| ()).await.is_err());
    }

    #[tokio::test]
    async fn a_key_is_not_used_beyond_its_limit() {
        let mut sender = end(&[], 1, 2);
        sender.sending.n_bytes = KEY_USE_MAX;
        assert!(sender.write(Frame::default()).await.is_err());
    }
}
