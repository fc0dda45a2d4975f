//! Decodes `aws-chunked` bodies and verifies the signatures of their chunks and trailers.
//!
//! No chunk is buffered. A body that ends before the empty line after its last chunk, or continues
//! after it, is an error.

use crate::auth::ChunkVerifier;
use aws_lc_rs::digest::{Context, SHA256, digest};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use lakeport_object::BodyError;
use std::collections::VecDeque;

/// Largest signed chunk in bytes: this much is accepted before its signature can be verified. Clients
/// send 64 KiB to 1 MiB.
const SIGNED_CHUNK_MAX: u64 = 16 * 1024 * 1024;
/// Longest line before a chunk: a size and a signature are about 90 bytes.
const CHUNK_LINE_MAX: usize = 1024;
/// Longest trailers: a checksum and a signature are about 200 bytes.
const TRAILERS_MAX: usize = 16 * 1024;

#[derive(Debug, thiserror::Error)]
enum FramingError {
    #[error("the aws-chunked body is incomplete")]
    Incomplete,
    #[error("the body is not valid aws-chunked encoding")]
    Malformed,
    #[error("a chunk or its trailers are larger than allowed")]
    TooLarge,
}

impl From<FramingError> for BodyError {
    fn from(error: FramingError) -> Self {
        Self::Malformed { what: error.to_string() }
    }
}

enum State {
    /// In the line before a chunk.
    Line(Vec<u8>),
    /// In the bytes of a chunk.
    Data { left: u64 },
    /// In the two bytes after a chunk, of which some were seen.
    DataEnd { seen: u8 },
    /// After the line of the empty chunk.
    Tail(Vec<u8>),
}

/// Follows the frames of one body.
pub(crate) struct Framing {
    verifier: Option<ChunkVerifier>,
    state: State,
    /// In a signed body: the digest so far and the signature of the current chunk.
    chunk: Option<(Context, String)>,
}

impl Framing {
    /// With a `verifier`, every chunk and the trailers must be signed.
    pub(crate) fn new(verifier: Option<ChunkVerifier>) -> Self {
        Self { verifier, state: State::Line(Vec::new()), chunk: None }
    }

    /// Takes the next piece of the body, and appends the data in it to `out`.
    pub(crate) fn feed(
        &mut self,
        mut piece: Bytes,
        out: &mut VecDeque<Bytes>,
    ) -> Result<(), BodyError> {
        while !piece.is_empty() {
            match &mut self.state {
                State::Line(line) => {
                    let end = piece.iter().position(|b| *b == b'\n');
                    let taken = piece.split_to(end.map_or(piece.len(), |at| at + 1));
                    if line.len() + taken.len() > CHUNK_LINE_MAX {
                        return Err(FramingError::TooLarge.into());
                    }
                    line.extend_from_slice(&taken);
                    if end.is_some() {
                        let line = std::mem::take(line);
                        self.begin_chunk(&line)?;
                    }
                }
                State::Data { left } => {
                    let n = usize::try_from(*left).map_or(piece.len(), |n| n.min(piece.len()));
                    let data = piece.split_to(n);
                    *left -= n as u64;
                    if let Some((digest, _)) = &mut self.chunk {
                        digest.update(&data);
                    }
                    if *left == 0 {
                        self.state = State::DataEnd { seen: 0 };
                        self.verify_chunk()?;
                    }
                    out.push_back(data);
                }
                State::DataEnd { seen } => {
                    if piece.split_to(1)[0] != b"\r\n"[usize::from(*seen)] {
                        return Err(FramingError::Malformed.into());
                    }
                    *seen += 1;
                    if *seen == 2 {
                        self.state = State::Line(Vec::new());
                    }
                }
                State::Tail(tail) => {
                    if tail.len() + piece.len() > TRAILERS_MAX {
                        return Err(FramingError::TooLarge.into());
                    }
                    tail.extend_from_slice(&std::mem::take(&mut piece));
                }
            }
        }
        Ok(())
    }

    fn begin_chunk(&mut self, line: &[u8]) -> Result<(), BodyError> {
        let (size, signature) = chunk_line(line).ok_or(FramingError::Malformed)?;
        if self.verifier.is_some() {
            if size > SIGNED_CHUNK_MAX {
                return Err(FramingError::TooLarge.into());
            }
            let signature = signature.ok_or(FramingError::Malformed)?;
            self.chunk = Some((Context::new(&SHA256), signature.to_owned()));
        }
        if size > 0 {
            self.state = State::Data { left: size };
            return Ok(());
        }
        self.state = State::Tail(Vec::new());
        self.verify_chunk()
    }

    fn verify_chunk(&mut self) -> Result<(), BodyError> {
        match (&mut self.verifier, self.chunk.take()) {
            (Some(verifier), Some((digest, signature))) => {
                verifier.chunk(digest.finish().as_ref(), &signature)
            }
            _ => Ok(()),
        }
    }

    /// Ends the body, and returns its trailers.
    pub(crate) fn finish(self) -> Result<HeaderMap, BodyError> {
        let tail = match &self.state {
            State::Tail(tail) if tail == b"\r\n" => return Ok(HeaderMap::new()),
            // Some clients end the lines of their trailers with a line feed alone.
            State::Tail(tail) if tail.ends_with(b"\n\r\n") => tail,
            _ => return Err(FramingError::Incomplete.into()),
        };
        let mut fields = trailer_fields(tail).ok_or(FramingError::Malformed)?;
        let signature = fields.iter().position(|(name, _)| name == "x-amz-trailer-signature");
        let signature = signature.map(|at| fields.remove(at).1);
        if let Some(mut verifier) = self.verifier {
            let signature = signature.ok_or(FramingError::Incomplete)?;
            fields.sort();
            let lines = fields.iter().map(|(name, value)| format!("{name}:{value}\n"));
            let canonical: String = lines.collect();
            verifier.trailers(digest(&SHA256, canonical.as_bytes()).as_ref(), signature)?;
        }
        let headers = fields.into_iter().map(|(name, value)| {
            Some((HeaderName::try_from(name).ok()?, HeaderValue::try_from(value).ok()?))
        });
        let headers: Option<HeaderMap> = headers.collect();
        Ok(headers.ok_or(FramingError::Malformed)?)
    }
}

/// `SIZE[;chunk-signature=SIGNATURE]\r\n`, the size in hexadecimal.
fn chunk_line(line: &[u8]) -> Option<(u64, Option<&str>)> {
    let text = std::str::from_utf8(line).ok()?.strip_suffix("\r\n")?;
    let (digits, extension) = text.split_once(';').unwrap_or((text, ""));
    let is_hex = digits.len() <= 16 && digits.bytes().all(|b| b.is_ascii_hexdigit());
    let size = u64::from_str_radix(digits, 16).ok().filter(|_| is_hex)?;
    Some((size, extension.strip_prefix("chunk-signature=")))
}

fn trailer_fields(tail: &[u8]) -> Option<Vec<(String, &str)>> {
    let lines = std::str::from_utf8(tail).ok()?.lines();
    lines
        .filter(|line| !line.is_empty())
        .map(|line| {
            let (name, value) = line.split_once(':')?;
            Some((name.to_ascii_lowercase(), value.trim()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const BODY: &[u8] = b"3\r\nabc\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n";

    /// Data and trailers of an unsigned body that arrives in pieces of `step` bytes.
    fn run(body: &[u8], step: usize) -> Result<(Vec<u8>, HeaderMap), BodyError> {
        let mut framing = Framing::new(None);
        let mut out = VecDeque::new();
        for piece in body.chunks(step) {
            framing.feed(Bytes::copy_from_slice(piece), &mut out)?;
        }
        Ok((out.into_iter().flatten().collect(), framing.finish()?))
    }

    #[test]
    fn whole_bodies_pass() {
        let line_feeds = b"3\r\nabc\r\n0\r\nX-Amz-Checksum-Crc32: AAAAAA==\n\r\n\r\n";
        for step in 1..50 {
            for body in [BODY, line_feeds] {
                let (data, trailers) = run(body, step).unwrap();
                assert_eq!(data, b"abc");
                assert_eq!(trailers["x-amz-checksum-crc32"], "AAAAAA==");
            }
        }
        assert!(run(b"0\r\n\r\n", 1).unwrap().0.is_empty());
    }

    #[test]
    fn no_beginning_of_a_body_passes() {
        for end in 0..BODY.len() {
            assert!(run(&BODY[..end], 7).is_err(), "{end}");
        }
    }

    #[test]
    fn what_is_no_framing_is_refused() {
        let check = |body: &[u8], expected: FramingError| {
            assert_eq!(run(body, 5).unwrap_err(), expected.into(), "{body:?}");
        };
        check(b"abc", FramingError::Incomplete);
        check(b"abcdefg\r\n", FramingError::Malformed);
        check(b"\r\n", FramingError::Malformed);
        check(b"-1\r\n", FramingError::Malformed);
        check(b"3\nabc", FramingError::Malformed);
        check(b"3\r\nabcd\r\n", FramingError::Malformed);
        check(b"0\r\n\r\nmore", FramingError::Incomplete);
        check(b"0\r\nmore\r\n\r\n", FramingError::Malformed);
        check(b"ffffffffffffffff\r\n", FramingError::Incomplete);
        check(b"11111111111111111\r\n", FramingError::Malformed);
        check(&[b'0'; CHUNK_LINE_MAX + 1], FramingError::TooLarge);
        let long = [b"0\r\n".as_slice(), &vec![b'x'; TRAILERS_MAX + 1]].concat();
        check(&long, FramingError::TooLarge);
    }

    proptest! {
        #[test]
        fn data_survives_any_split(
            chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..300), 0..6),
            step in 1_usize..200,
        ) {
            let mut body = Vec::new();
            for chunk in &chunks {
                body.extend_from_slice(format!("{:X}\r\n", chunk.len()).as_bytes());
                body.extend_from_slice(chunk);
                body.extend_from_slice(b"\r\n");
            }
            body.extend_from_slice(b"0\r\na:b\r\n\r\n");
            prop_assert_eq!(run(&body, step).unwrap().0, chunks.concat());
        }

        #[test]
        fn any_bytes_are_survived(body in prop::collection::vec(any::<u8>(), 0..300), step in 1_usize..50) {
            let _ = run(&body, step);
        }
    }
}
