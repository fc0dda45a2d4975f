//! Frames on a socket between the node and a worker.

use bytes::Bytes;
use std::io::{self, BufReader, ErrorKind, IoSlice, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// How often the node checks whether it still wants to wait for a worker.
const TICK: Duration = Duration::from_millis(20);

/// A frame of this size is written without waiting for its reader, if the kernel grants the buffer.
const SOCKET_BUFFER_BYTES: usize = 2 << 20;

/// The kind, and the lengths of the head and the body.
const PREFIX_BYTES: usize = 1 + 2 * size_of::<u64>();

pub struct Frame {
    pub kind: u8,
    pub head: Bytes,
    pub body: Bytes,
}

/// One end of the socket. After an error it must not be used again.
pub struct Link(BufReader<UnixStream>);

impl Link {
    /// Returns the node's end, and the socket of the worker's.
    pub fn pair() -> io::Result<(Self, UnixStream)> {
        let (node, worker) = UnixStream::pair()?;
        for end in [&node, &worker] {
            rustix::net::sockopt::set_socket_send_buffer_size(end, SOCKET_BUFFER_BYTES)?;
        }
        node.set_read_timeout(Some(TICK))?;
        node.set_write_timeout(Some(TICK))?;
        Ok((Self::new(node), worker))
    }

    pub fn new(socket: UnixStream) -> Self {
        Self(BufReader::new(socket))
    }

    /// Sends a frame whose body consists of `pieces`. Fails with [`ErrorKind::TimedOut`] if it has to wait and `gives_up`.
    pub fn send(
        &mut self,
        kind: u8,
        head: &[u8],
        pieces: &[&[u8]],
        gives_up: &dyn Fn() -> bool,
    ) -> io::Result<()> {
        let body_len: usize = pieces.iter().map(|piece| piece.len()).sum();
        let lengths = [head.len() as u64, body_len as u64].map(u64::to_le_bytes);
        let kind = [kind];
        let parts = [&kind, lengths.as_flattened(), head].into_iter().chain(pieces.iter().copied());
        let mut parts: Vec<IoSlice<'_>> = parts.map(IoSlice::new).collect();
        let mut rest = &mut parts[..];
        while !rest.is_empty() {
            match self.0.get_mut().write_vectored(rest) {
                Ok(n) => IoSlice::advance_slices(&mut rest, n),
                Err(error) => go_on_after(error, gives_up)?,
            }
        }
        Ok(())
    }

    /// Receives a frame. Fails with [`ErrorKind::FileTooLarge`] if it has more than `bytes_max`, and as [`Self::send`] does.
    pub fn receive(&mut self, bytes_max: u64, gives_up: &dyn Fn() -> bool) -> io::Result<Frame> {
        let prefix = self.read(PREFIX_BYTES as u64, gives_up)?;
        let lengths = prefix[1..].as_chunks().0;
        let head_len = u64::from_le_bytes(lengths[0]);
        let body_len = u64::from_le_bytes(lengths[1]);
        if head_len.saturating_add(body_len) > bytes_max {
            return Err(ErrorKind::FileTooLarge.into());
        }
        let head = self.read(head_len, gives_up)?.into();
        let body = self.read(body_len, gives_up)?.into();
        Ok(Frame { kind: prefix[0], head, body })
    }

    fn read(&mut self, len: u64, gives_up: &dyn Fn() -> bool) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(len.try_into().map_err(io::Error::other)?);
        while let missing @ 1.. = len - bytes.len() as u64 {
            match self.0.by_ref().take(missing).read_to_end(&mut bytes) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(_) => {}
                Err(error) => go_on_after(error, gives_up)?,
            }
        }
        Ok(bytes)
    }
}

fn go_on_after(error: io::Error, gives_up: &dyn Fn() -> bool) -> io::Result<()> {
    match error.kind() {
        ErrorKind::WouldBlock if gives_up() => Err(ErrorKind::TimedOut.into()),
        ErrorKind::WouldBlock | ErrorKind::Interrupted => Ok(()),
        _ => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_larger_than_the_socket_buffer_arrives_whole() {
        let (mut node, worker) = Link::pair().unwrap();
        let body: Vec<u8> = (0..=250).cycle().take(9 << 20).collect();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let pieces = [&body[..5], &[], &body[5..]];
                Link::new(worker).send(7, b"head", &pieces, &|| false).unwrap();
            });
            let frame = node.receive(u64::MAX, &|| false).unwrap();
            assert_eq!((frame.kind, &frame.head[..]), (7, &b"head"[..]));
            assert!(frame.body == body);
        });
        let end = node.receive(u64::MAX, &|| false).err().unwrap();
        assert_eq!(end.kind(), ErrorKind::UnexpectedEof);
    }

    #[test]
    fn the_node_refuses_a_large_frame_and_stops_waiting_when_it_gives_up() {
        let (mut node, worker) = Link::pair().unwrap();
        assert_eq!(node.receive(10, &|| true).err().unwrap().kind(), ErrorKind::TimedOut);
        Link::new(worker).send(0, b"12345", &[b"678901"], &|| false).unwrap();
        assert_eq!(node.receive(10, &|| false).err().unwrap().kind(), ErrorKind::FileTooLarge);
    }
}
