//! A TLS client on the unbuffered interface of rustls, for connections that receive shards.
//!
//! Records are decrypted in the buffer that the socket fills. The buffered interface first copies them into one of its own,
//! 4 KiB at a time. For sending it is the other way round: the unbuffered interface copies each record once more.

use bytes::{Buf, BytesMut};
use rustls::ClientConfig;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError, UnbufferedStatus};
use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

/// Bytes read from the socket at once. They stay in the processor's cache until they are decrypted.
const INCOMING_BYTES: usize = 256 * 1024;
/// Bytes encrypted at once: one record, which holds many requests.
const OUTGOING_BYTES: usize = 16 * 1024;

/// The end of the connection is an error, also after the peer's `close_notify`. It must not be used after an error.
pub(super) struct UnbufferedTls<S> {
    socket: S,
    tls: UnbufferedClientConnection,
    incoming: Box<[u8]>,
    /// The part of `incoming` that rustls has yet to consume.
    unprocessed: Range<usize>,
    /// Plaintext for which the reader had no room.
    spilled: BytesMut,
    /// Records that the socket has yet to take.
    outgoing: BytesMut,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// rustls has done something, and may have more to do.
    Progressed,
    /// The handshake needs more bytes from the peer.
    Handshaking,
    /// All complete records have been processed, and the plaintext to send has been encrypted.
    Established,
    Closed,
}

fn invalid(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed")
}

/// Appends the records that `write` produces, which need `size` bytes at most.
fn append<E: std::error::Error + Send + Sync + 'static>(
    outgoing: &mut BytesMut,
    size: usize,
    write: impl FnOnce(&mut [u8]) -> Result<usize, E>,
) -> io::Result<()> {
    let start = outgoing.len();
    outgoing.resize(start + size, 0);
    let written = write(&mut outgoing[start..]).map_err(io::Error::other)?;
    outgoing.truncate(start + written);
    Ok(())
}

impl<S: AsyncRead + AsyncWrite + Unpin> UnbufferedTls<S> {
    /// Makes the handshake, without a time limit.
    pub(super) async fn connect(
        socket: S,
        name: ServerName<'static>,
        config: Arc<ClientConfig>,
    ) -> io::Result<Self> {
        let mut this = Self {
            socket,
            tls: UnbufferedClientConnection::new(config, name).map_err(invalid)?,
            incoming: vec![0; INCOMING_BYTES].into(),
            unprocessed: 0..0,
            spilled: BytesMut::new(),
            outgoing: BytesMut::new(),
        };
        loop {
            let step = this.step(&mut ReadBuf::new(&mut []), &[])?;
            match step {
                Step::Progressed => {}
                Step::Handshaking => {
                    this.flush().await?;
                    poll_fn(|cx| this.poll_receive(cx)).await?;
                }
                Step::Established => {
                    this.flush().await?;
                    return Ok(this);
                }
                Step::Closed => return Err(closed()),
            }
        }
    }

    /// Lets rustls take one step. Plaintext that has arrived goes to `target`, as far as that has room.
    fn step(&mut self, target: &mut ReadBuf<'_>, to_send: &[u8]) -> io::Result<Step> {
        let records = &mut self.incoming[self.unprocessed.clone()];
        let UnbufferedStatus { mut discard, state } = self.tls.process_tls_records(records);
        let step = match state.map_err(invalid)? {
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record() {
                    let record = record.map_err(invalid)?;
                    discard += record.discard;
                    let fitting = target.remaining().min(record.payload.len());
                    target.put_slice(&record.payload[..fitting]);
                    self.spilled.extend_from_slice(&record.payload[fitting..]);
                }
                Step::Progressed
            }
            ConnectionState::EncodeTlsData(mut data) => {
                let size = match data.encode(&mut []) {
                    Err(EncodeError::InsufficientSize(error)) => error.required_size,
                    other => other.map_err(io::Error::other)?,
                };
                append(&mut self.outgoing, size, |room| data.encode(room))?;
                Step::Progressed
            }
            // `outgoing` keeps the records in order until the next flush.
            ConnectionState::TransmitTlsData(data) => {
                data.done();
                Step::Progressed
            }
            ConnectionState::WriteTraffic(_) if to_send.is_empty() => Step::Established,
            ConnectionState::WriteTraffic(mut traffic) => {
                let size = match traffic.encrypt(to_send, &mut []) {
                    Err(EncryptError::InsufficientSize(error)) => error.required_size,
                    other => other.map_err(io::Error::other)?,
                };
                append(&mut self.outgoing, size, |room| traffic.encrypt(to_send, room))?;
                Step::Established
            }
            ConnectionState::BlockedHandshake => Step::Handshaking,
            ConnectionState::PeerClosed | ConnectionState::Closed => Step::Closed,
            other => return Err(io::Error::other(format!("unexpected state of TLS: {other:?}"))),
        };
        self.unprocessed.start += discard;
        Ok(step)
    }

    /// Moves an incomplete record to the front of the buffer, and reads from the socket behind it.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.unprocessed.start > 0 {
            self.incoming.copy_within(self.unprocessed.clone(), 0);
            self.unprocessed = 0..self.unprocessed.len();
        }
        let mut room = ReadBuf::new(&mut self.incoming[self.unprocessed.end..]);
        ready!(Pin::new(&mut self.socket).poll_read(cx, &mut room))?;
        let received = room.filled().len();
        self.unprocessed.end += received;
        Poll::Ready(if received == 0 { Err(closed()) } else { Ok(()) })
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.outgoing.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(cx, &self.outgoing))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.outgoing.advance(sent),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for UnbufferedTls<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        target: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let room = target.remaining();
        let fitting = room.min(this.spilled.len());
        target.put_slice(&this.spilled[..fitting]);
        this.spilled.advance(fitting);
        loop {
            while target.remaining() > 0 && this.step(target, &[])? == Step::Progressed {}
            if target.remaining() < room || room == 0 {
                return Poll::Ready(Ok(()));
            }
            ready!(this.poll_receive(cx))?;
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for UnbufferedTls<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        let bytes = &bytes[..bytes.len().min(OUTGOING_BYTES)];
        // rustls first decrypts the records that have arrived. No reader waits for those: one waits only when none is left.
        loop {
            match this.step(&mut ReadBuf::new(&mut []), bytes)? {
                Step::Progressed => {}
                Step::Established => return Poll::Ready(Ok(bytes.len())),
                Step::Handshaking | Step::Closed => return Poll::Ready(Err(closed())),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::link::NoConnection;
    use crate::tls::{Authority, Protocol, Tls};
    use lakeport_env::{Clock, SystemClock};
    use lakeport_types::{ClusterId, NodeId};
    use rustls::ServerConfig;
    use tokio::io::{AsyncReadExt, DuplexStream, duplex};
    use tokio_rustls::TlsAcceptor;
    use tokio_rustls::server::TlsStream;
    use uuid::Uuid;

    struct Ends {
        client: io::Result<UnbufferedTls<DuplexStream>>,
        server: io::Result<TlsStream<DuplexStream>>,
    }

    /// Connects to a server with one protocol, through a pipe that holds `pipe_bytes`.
    async fn connect(protocol: &str, pipe_bytes: usize) -> Ends {
        let tls = Tls::new();
        let authority = Authority::new("test").unwrap();
        let now = SystemClock::new().wall();
        tls.be_node(ClusterId(Uuid::from_u128(1)), NodeId(1), &[&authority], now).unwrap();
        let (name, client) = tls.client(NodeId(1), Protocol::Reads).unwrap();
        let mut server = ServerConfig::clone(&tls.server(None).unwrap().1);
        server.alpn_protocols = vec![protocol.into()];
        let (near, far) = duplex(pipe_bytes);
        let accepting = Box::pin(TlsAcceptor::from(Arc::new(server)).accept(far));
        let connecting = Box::pin(UnbufferedTls::connect(near, name, client));
        let (client, server) = tokio::join!(connecting, accepting);
        Ends { client, server }
    }

    #[tokio::test]
    async fn bytes_arrive_wherever_they_are_cut_and_across_key_updates() {
        let sent: Vec<u8> = (0..=250).cycle().take(600_000).collect();
        for (pipe_bytes, read_bytes) in [(4_001, 700_000), (1 << 20, 999), (100_003, 16_384)] {
            let ends = connect("lakeport-framed/3", pipe_bytes).await;
            let mut client = ends.client.unwrap();
            let mut server = ends.server.unwrap();
            let serving = async {
                let mut echoed = vec![0; sent.len()];
                for _ in 0..3 {
                    server.get_mut().1.refresh_traffic_keys().unwrap();
                    server.write_all(&sent).await.unwrap();
                    server.flush().await.unwrap();
                    server.read_exact(&mut echoed).await.unwrap();
                    assert!(echoed == sent);
                }
            };
            let echoing = async {
                let mut received = vec![0; sent.len()];
                for _ in 0..3 {
                    for part in received.chunks_mut(read_bytes) {
                        client.read_exact(part).await.unwrap();
                    }
                    client.write_all(&received).await.unwrap();
                    client.flush().await.unwrap();
                }
            };
            tokio::join!(serving, echoing);
        }
    }

    #[tokio::test]
    async fn a_write_keeps_the_unread_bytes_and_the_end_is_an_error() {
        let ends = connect("lakeport-framed/3", 1 << 20).await;
        let mut client = ends.client.unwrap();
        let mut server = ends.server.unwrap();
        let sent: Vec<u8> = (0..=250).cycle().take(50_000).collect();
        server.write_all(&sent).await.unwrap();
        server.flush().await.unwrap();
        let mut received = vec![0; sent.len()];
        client.read_exact(&mut received[..10]).await.unwrap();
        client.write_all(b"request").await.unwrap();
        server.shutdown().await.unwrap();
        client.read_exact(&mut received[10..]).await.unwrap();
        assert!(received == sent);
        assert_eq!(client.read_u8().await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }

    #[tokio::test]
    async fn a_damaged_record_is_an_error() {
        let ends = connect("lakeport-framed/3", 1 << 20).await;
        let mut server = ends.server.unwrap();
        let record = [&[23, 3, 3, 0, 32][..], &[0; 32][..]].concat();
        server.get_mut().0.write_all(&record).await.unwrap();
        let error = ends.client.unwrap().read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(!NoConnection::of(&error).is_unknown_protocol);
    }

    #[tokio::test]
    async fn a_server_of_the_previous_release_is_recognised() {
        let error = connect("lakeport-framed/2", 1 << 20).await.client.err().unwrap();
        assert!(NoConnection::of(&error).is_unknown_protocol, "{error}");
    }
}
