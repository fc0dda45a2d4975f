//! One kept-alive HTTP/1.1 connection, as plain as a load generator can be.

use crate::transport::{Stream, connect};
use rustls::ClientConfig;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset};
use std::io::{self, Read, Write};
use std::sync::Arc;

const READ_BYTES: usize = 256 << 10;
/// Longest head of an answer: a server that sends more is broken.
const MAX_HEAD_BYTES: usize = 64 << 10;

pub(crate) struct Connection {
    address: String,
    tls: Option<Arc<ClientConfig>>,
    stream: Option<Box<dyn Stream>>,
    buffer: Vec<u8>,
    /// Bytes in `buffer` that were read and not yet used.
    filled: std::ops::Range<usize>,
    /// Entity tag of the last answer.
    tag: String,
    status: Option<u16>,
}

pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) body_bytes: u64,
}

enum Framing {
    Length(u64),
    Chunked,
}

impl Connection {
    pub(crate) fn new(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            tls: None,
            stream: None,
            buffer: vec![0; READ_BYTES],
            filled: 0..0,
            tag: String::new(),
            status: None,
        }
    }

    pub(crate) fn with_tls(self, tls: Option<Arc<ClientConfig>>) -> Self {
        Self { tls, ..self }
    }

    /// The entity tag of the last answer; empty if it had none.
    pub(crate) fn tag(&self) -> &str {
        &self.tag
    }

    /// The status of the last request's response, even if its body then broke off.
    pub(crate) fn status(&self) -> Option<u16> {
        self.status
    }

    /// The next request connects again.
    pub(crate) fn close(&mut self) {
        self.stream = None;
    }

    /// Sends a request and reads its whole answer, of which `sink` sees the body.
    ///
    /// # Errors
    /// When the connection fails or the answer is not HTTP. The next call connects again.
    pub(crate) fn exchange(
        &mut self,
        head: &str,
        body: &[u8],
        sink: &mut dyn FnMut(&[u8]),
    ) -> io::Result<Answer> {
        let answer = self.try_exchange(head, body, sink);
        if answer.is_err() {
            self.stream = None;
        }
        answer
    }

    fn try_exchange(
        &mut self,
        head: &str,
        body: &[u8],
        sink: &mut dyn FnMut(&[u8]),
    ) -> io::Result<Answer> {
        self.status = None;
        if self.stream.is_none() {
            self.stream = Some(connect(&self.address, self.tls.as_ref())?);
            self.filled = 0..0;
        }
        // A server may respond and close before it has read the body.
        let is_closed = match self.send(head, body) {
            Ok(()) => false,
            Err(error) if matches!(error.kind(), BrokenPipe | ConnectionReset) => true,
            Err(error) => return Err(error),
        };
        let (status, framing, close) = self.read_head()?;
        self.status = Some(status);
        let body_bytes = match framing {
            Framing::Length(n) => {
                self.read_exactly(n, sink)?;
                n
            }
            Framing::Chunked => self.read_chunks(sink)?,
        };
        if close || is_closed {
            self.stream = None;
        }
        Ok(Answer { status, body_bytes })
    }

    /// A small body goes out with the head, in one packet.
    fn send(&mut self, head: &str, body: &[u8]) -> io::Result<()> {
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        if body.len() <= READ_BYTES / 4 {
            let mut both = Vec::with_capacity(head.len() + body.len());
            both.extend_from_slice(head.as_bytes());
            both.extend_from_slice(body);
            stream.write_all(&both)?;
        } else {
            stream.write_all(head.as_bytes())?;
            stream.write_all(body)?;
        }
        stream.flush()
    }

    fn read_head(&mut self) -> io::Result<(u16, Framing, bool)> {
        loop {
            let mut headers = [httparse::EMPTY_HEADER; 64];
            let mut response = httparse::Response::new(&mut headers);
            let parsed = response.parse(&self.buffer[self.filled.clone()]);
            if let httparse::Status::Complete(n) = parsed.map_err(io::Error::other)? {
                let status = response.code.unwrap_or(0);
                let (framing, close) = framing(response.headers, status)?;
                let mut headers = response.headers.iter();
                let tag = headers.find(|h| h.name.eq_ignore_ascii_case("etag"));
                let tag = tag.map_or(&b""[..], |header| header.value);
                self.tag.clear();
                self.tag.push_str(&String::from_utf8_lossy(tag));
                self.filled.start += n;
                return Ok((status, framing, close));
            }
            if self.filled.len() > MAX_HEAD_BYTES {
                return Err(io::Error::other("the head of the answer has no end"));
            }
            self.read_more()?;
        }
    }

    fn read_exactly(&mut self, mut n: u64, sink: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        while n > 0 {
            if self.filled.is_empty() {
                self.read_more()?;
            }
            let take = usize::try_from(n).map_or(self.filled.len(), |n| n.min(self.filled.len()));
            sink(&self.buffer[self.filled.start..self.filled.start + take]);
            self.filled.start += take;
            n -= take as u64;
        }
        Ok(())
    }

    fn read_chunks(&mut self, sink: &mut dyn FnMut(&[u8])) -> io::Result<u64> {
        let mut total = 0;
        loop {
            let parsed = httparse::parse_chunk_size(&self.buffer[self.filled.clone()]);
            match parsed.map_err(|_| io::Error::other("a chunk has no size"))? {
                httparse::Status::Partial => self.read_more()?,
                httparse::Status::Complete((used, size)) => {
                    self.filled.start += used;
                    self.read_exactly(size, sink)?;
                    // The line end of the chunk, or of the (empty) trailer.
                    self.read_exactly(2, &mut |_| ())?;
                    total += size;
                    if size == 0 {
                        return Ok(total);
                    }
                }
            }
        }
    }

    /// Reads what is there, behind what was not used yet.
    fn read_more(&mut self) -> io::Result<()> {
        if self.filled.is_empty() {
            self.filled = 0..0;
        } else if self.filled.end == self.buffer.len() {
            self.buffer.copy_within(self.filled.clone(), 0);
            self.filled = 0..self.filled.len();
        }
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        match stream.read(&mut self.buffer[self.filled.end..])? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            n => {
                self.filled.end += n;
                Ok(())
            }
        }
    }
}

fn framing(headers: &[httparse::Header<'_>], status: u16) -> io::Result<(Framing, bool)> {
    let value = |name: &str| {
        let header = headers.iter().find(|h| h.name.eq_ignore_ascii_case(name));
        header.map(|h| String::from_utf8_lossy(h.value).into_owned())
    };
    let close = value("connection").is_some_and(|v| v.eq_ignore_ascii_case("close"));
    // These have no body, whatever length they name.
    if matches!(status, 204 | 304) {
        return Ok((Framing::Length(0), close));
    }
    if value("transfer-encoding").is_some_and(|v| v.eq_ignore_ascii_case("chunked")) {
        return Ok((Framing::Chunked, close));
    }
    let length = match value("content-length") {
        Some(text) => text.parse().map_err(io::Error::other)?,
        None => return Err(io::Error::other("the answer has no length")),
    };
    Ok((Framing::Length(length), close))
}
