//! The messages of a framed connection, which carries many shard reads or writes at once. Formats:
//! `docs/internals/formats/framed-reads.md` and `framed-writes.md`.

use crate::client::limits::BULK_PINGS;
use crate::frame::{AlignedFrame, Frame};
use crate::framed;
use bytes::{Buf, BufMut};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

/// What a node may have sent for one drive before the service takes it: 8 GB/s with a round trip of 1 ms.
pub(crate) const DRIVE_CREDIT_BYTES: u32 = 8 << 20;
/// The same for all drives of a peer. Seven of them can hang without blocking the others.
pub(crate) const PEER_CREDIT_BYTES: usize = 64 << 20;
/// Added to the size of each frame, so that credit also bounds their number.
const FRAME_OVERHEAD_BYTES: usize = 256;
/// Bodies are copied together until they reach this size, so that small ones share a system call.
const GATHER_BYTES: usize = 64 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Keepalive = 0,
    // From the client.
    Open = 1,
    Data = 2,
    End = 3,
    Cancel = 4,
    Ping = 5,
    // From the server.
    Credit = 6,
    Response = 7,
    Refused = 8,
    Aborted = 9,
    Close = 10,
    // From the client, on a connection for reads.
    Call = 11,
}

/// In the order of their numbers.
const KINDS: [Kind; 12] = [
    Kind::Keepalive,
    Kind::Open,
    Kind::Data,
    Kind::End,
    Kind::Cancel,
    Kind::Ping,
    Kind::Credit,
    Kind::Response,
    Kind::Refused,
    Kind::Aborted,
    Kind::Close,
    Kind::Call,
];

/// The number is the stream's.
type Message<F> = (Kind, u64, F);

/// The credit that a frame of `len` bytes takes.
pub(crate) fn cost(len: usize) -> u32 {
    u32::try_from(len + FRAME_OVERHEAD_BYTES).unwrap_or(u32::MAX)
}

/// The messages to write, in order. Credit bounds the data of writes, the server's queue limit the responses of reads, and
/// the open streams the rest.
#[derive(Clone)]
pub(crate) struct Outbox(mpsc::UnboundedSender<Message<Frame>>);

pub(crate) struct Writer(mpsc::UnboundedReceiver<Message<Frame>>);

pub(crate) fn outbox() -> (Outbox, Writer) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (Outbox(sender), Writer(receiver))
}

impl Outbox {
    /// Does nothing once the connection has ended.
    pub(crate) fn send(&self, kind: Kind, id: u64, frame: Frame) {
        let _ = self.0.send((kind, id, frame));
    }

    pub(crate) fn signal(&self, kind: Kind, id: u64) {
        self.send(kind, id, Frame::default());
    }
}

impl Writer {
    pub(crate) async fn run(mut self, mut socket: impl AsyncWrite + Unpin) -> io::Result<()> {
        while let Some(first) = self.0.recv().await {
            // Lets the other shards of a small object join this write.
            tokio::task::yield_now().await;
            let mut next = Some(first);
            let mut gathered = Vec::<u8>::new();
            while let Some((kind, id, frame)) = next {
                gathered.put_u8(kind as u8);
                gathered.put_u64(id);
                framed::put_lengths(&mut gathered, &frame)?;
                gathered.put_slice(&frame.head);
                if gathered.len() + frame.body.len() <= GATHER_BYTES {
                    gathered.put_slice(&frame.body);
                } else {
                    socket.write_all_buf(&mut Buf::chain(&gathered[..], frame.body)).await?;
                    gathered.clear();
                }
                next = self.0.try_recv().ok();
            }
            socket.write_all(&gathered).await?;
            socket.flush().await?;
        }
        Ok(())
    }
}

/// Reads one message, and calls `progress` with its stream number as its parts arrive. Not cancel safe.
pub(crate) async fn read(
    socket: &mut (impl AsyncRead + Unpin),
    progress: impl Fn(u64),
) -> io::Result<Message<AlignedFrame>> {
    let mut prefix = [0; 9];
    socket.read_exact(&mut prefix).await?;
    let [kind, id @ ..] = prefix;
    let kind = *KINDS.get(usize::from(kind)).ok_or_else(unexpected)?;
    let id = u64::from_be_bytes(id);
    progress(id);
    Ok((kind, id, framed::read(socket, || progress(id)).await?))
}

pub(crate) fn unexpected() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "unexpected message")
}

/// Finds a connection on which nothing arrives any more.
#[derive(Default)]
pub(crate) struct Watchdog(AtomicBool);

impl Watchdog {
    /// Bytes have arrived. Returns whether they are the first in this keepalive interval.
    pub(crate) fn feed(&self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }

    /// It counts intervals, so a pause of this process is not blamed on the peer.
    pub(crate) async fn expired(&self) -> io::Error {
        let mut silence = Duration::ZERO;
        while silence < BULK_PINGS.timeout {
            tokio::time::sleep(BULK_PINGS.every).await;
            silence = if self.0.swap(false, Ordering::Relaxed) {
                Duration::ZERO
            } else {
                silence + BULK_PINGS.every
            };
        }
        io::Error::new(io::ErrorKind::TimedOut, "the keepalive timed out")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITES_1: &[u8] = include_bytes!("../tests/data/v1/streams.bin");
    const READS_3: &[u8] = include_bytes!("../tests/data/v3/reads.bin");

    async fn assert_encoded_as(messages: &[Message<Frame>], mut golden: &[u8]) {
        let (outbox, writer) = outbox();
        for (kind, id, frame) in messages {
            outbox.send(*kind, *id, frame.clone());
        }
        drop(outbox);
        let mut bytes = Vec::<u8>::new();
        writer.run(&mut bytes).await.unwrap();
        assert_eq!(bytes, golden);
        for expected in messages {
            let (kind, id, found) = read(&mut golden, |_| ()).await.unwrap();
            assert_eq!(&(kind, id, Frame::from(found)), expected);
        }
    }

    #[tokio::test]
    async fn version_1_of_writes_is_stable() {
        let frame = Frame { head: "head".into(), body: "by".into() };
        let kinds = KINDS.into_iter().filter(|kind| *kind != Kind::Call);
        let messages: Vec<_> = kinds.map(|kind| (kind, 258, frame.clone())).collect();
        assert_encoded_as(&messages, WRITES_1).await;
    }

    #[tokio::test]
    async fn version_3_of_reads_is_stable() {
        let request = framed::Request {
            allowed: Duration::from_secs(1),
            service: "shard".to_owned(),
            method: "ask".to_owned(),
            frame: Frame::of("read"),
        };
        let messages = [
            (Kind::Keepalive, 0, Frame::default()),
            (Kind::Call, 258, request.encode()),
            (Kind::Response, 258, Frame { head: "head".into(), body: "body".into() }),
            (Kind::Refused, 259, Frame::of("busy")),
            (Kind::Cancel, 260, Frame::default()),
            (Kind::Aborted, 260, Frame::of("cancelled")),
            (Kind::Close, 0, Frame::default()),
        ];
        assert_encoded_as(&messages, READS_3).await;
    }

    #[tokio::test]
    async fn truncated_and_unknown_messages_are_errors() {
        // The first message has a prefix of 17 bytes and a frame of 6.
        for len in 0..23 {
            assert!(read(&mut &WRITES_1[..len], |_| ()).await.is_err(), "{len}");
        }
        let error = read(&mut &[12u8; 17][..], |_| ()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test(start_paused = true)]
    async fn the_watchdog_expires_only_without_traffic() {
        let watchdog = Watchdog::default();
        let mut expired = std::pin::pin!(watchdog.expired());
        for _ in 0..10 {
            assert!(watchdog.feed() && !watchdog.feed());
            assert!(tokio::time::timeout(BULK_PINGS.timeout, &mut expired).await.is_err());
        }
        assert!(tokio::time::timeout(BULK_PINGS.timeout, expired).await.is_ok());
    }
}
