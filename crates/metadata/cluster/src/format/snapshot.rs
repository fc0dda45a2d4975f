//! A group's state as a stream of frames: a header, pages of rows in key order, an end.
//!
//! Each frame is a record with a checksum of its own; pages are numbered, and the end counts them
//! and carries a hash over all their checksums, so that a stream with a page missing, doubled or
//! of another snapshot is refused, and so is one that stops early.

use super::codec::CHECKSUM_LEN;
use super::{Applied, Decoder, Encoder, FormatError};
use bytes::Bytes;
use lakeport_kv::{Direction, Error as KvError, Rows};
use lakeport_metadata::Plane;
use std::ops::Bound;
use std::sync::Arc;

const HEADER: [u8; 4] = *b"LKSH";
const PAGE: [u8; 4] = *b"LKSP";
const END: [u8; 4] = *b"LKSE";
const VERSION: u8 = 1;

/// Bytes of rows after which a page is closed: small enough that a slow link sends one within a
/// second, large enough that framing costs nothing.
const PAGE_BYTES: usize = 256 * 1024;

/// The largest frame taken from a peer: a page and one row of the largest size.
pub(crate) const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotHeader {
    /// How far its state has come. The generation is the receiver's affair.
    pub(crate) applied: Applied,
}

/// Turns rows that stay as they are into frames, reading a page at a time.
pub(crate) struct SnapshotEncoder {
    plane: Plane,
    rows: Arc<dyn Rows>,
    header: SnapshotHeader,
    state: Position,
    pages: u64,
    n_rows: u64,
    chain: blake3::Hasher,
}

enum Position {
    Start,
    After(Option<Bytes>),
    Done,
}

impl SnapshotEncoder {
    /// `rows` must be a view that does not change, of the state that `header` speaks of.
    pub(crate) fn new(plane: Plane, rows: Arc<dyn Rows>, header: SnapshotHeader) -> Self {
        Self {
            plane,
            rows,
            header,
            state: Position::Start,
            pages: 0,
            n_rows: 0,
            chain: blake3::Hasher::new(),
        }
    }

    fn header_frame(&self) -> Vec<u8> {
        let applied = self.header.applied.encode(self.plane);
        let mut out = Encoder::new(HEADER, VERSION, applied.len() + 5);
        out.plane(self.plane).bytes(&applied);
        out.seal()
    }

    /// The next page, and the key it ends with; `None` behind the last row.
    fn page_frame(&mut self, after: Option<&Bytes>) -> Result<Option<(Vec<u8>, Bytes)>, KvError> {
        let from = after.map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
        let mut body = Vec::new();
        let mut n = 0u32;
        let mut last = None;
        for row in self.rows.scan(from, Bound::Unbounded, Direction::Forward) {
            let (key, value) = row?;
            body.extend_from_slice(&length(&key));
            body.extend_from_slice(&length(&value));
            body.extend_from_slice(&key);
            body.extend_from_slice(&value);
            n += 1;
            last = Some(key);
            if body.len() >= PAGE_BYTES {
                break;
            }
        }
        let Some(last) = last else { return Ok(None) };
        let mut out = Encoder::new(PAGE, VERSION, body.len() + 24);
        out.plane(self.plane).u64(self.pages).u32(n).bytes(&body);
        let frame = out.seal();
        self.chain.update(&frame[frame.len() - CHECKSUM_LEN..]);
        self.pages += 1;
        self.n_rows += u64::from(n);
        Ok(Some((frame, last)))
    }

    fn end_frame(&self) -> Vec<u8> {
        let mut out = Encoder::new(END, VERSION, 64);
        out.plane(self.plane).u64(self.pages).u64(self.n_rows);
        out.bytes(self.chain.finalize().as_bytes());
        out.seal()
    }
}

impl Iterator for SnapshotEncoder {
    type Item = Result<Bytes, KvError>;

    fn next(&mut self) -> Option<Self::Item> {
        match std::mem::replace(&mut self.state, Position::Done) {
            Position::Start => {
                self.state = Position::After(None);
                Some(Ok(self.header_frame().into()))
            }
            Position::After(after) => match self.page_frame(after.as_ref()) {
                Ok(Some((frame, last))) => {
                    self.state = Position::After(Some(last));
                    Some(Ok(frame.into()))
                }
                Ok(None) => Some(Ok(self.end_frame().into())),
                Err(e) => Some(Err(e)),
            },
            Position::Done => None,
        }
    }
}

fn length(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).expect("a row is smaller than an entry").to_be_bytes()
}

/// Whether a frame claims to end its snapshot.
pub(crate) fn is_end_frame(frame: &[u8]) -> bool {
    frame.starts_with(&END)
}

pub(crate) type Row = (Bytes, Bytes);

/// Takes frames in order and gives their rows; tells whether the stream came to its end.
pub(crate) struct SnapshotDecoder {
    plane: Plane,
    header: Option<SnapshotHeader>,
    pages: u64,
    n_rows: u64,
    last_key: Option<Bytes>,
    chain: blake3::Hasher,
    ended: bool,
}

impl SnapshotDecoder {
    pub(crate) fn new(plane: Plane) -> Self {
        Self {
            plane,
            header: None,
            pages: 0,
            n_rows: 0,
            last_key: None,
            chain: blake3::Hasher::new(),
            ended: false,
        }
    }

    /// Checks a frame and returns its rows. Fails on anything but the next frame of this stream.
    pub(crate) fn frame(&mut self, frame: &Bytes) -> Result<Vec<Row>, FormatError> {
        let what = "snapshot frame";
        let malformed = |field| FormatError::Malformed { what, field };
        if self.ended || frame.len() > FRAME_BYTES_MAX {
            return Err(malformed("length"));
        }
        if self.header.is_none() {
            self.header = Some(self.read_header(frame)?);
            return Ok(Vec::new());
        }
        if is_end_frame(frame) {
            self.read_end(frame)?;
            self.ended = true;
            return Ok(Vec::new());
        }
        let rows = self.read_page(frame)?;
        self.chain.update(&frame[frame.len() - CHECKSUM_LEN..]);
        self.pages += 1;
        self.n_rows += rows.len() as u64;
        Ok(rows)
    }

    /// The header, once the end was seen.
    pub(crate) fn finish(self) -> Result<SnapshotHeader, FormatError> {
        match self.header {
            Some(header) if self.ended => Ok(header),
            _ => Err(FormatError::Malformed { what: "snapshot", field: "end" }),
        }
    }

    fn read_header(&self, frame: &Bytes) -> Result<SnapshotHeader, FormatError> {
        let mut from = Decoder::open("snapshot header", HEADER, VERSION, frame)?;
        from.expect_plane(self.plane)?;
        let applied = Applied::decode(self.plane, from.rest())?;
        Ok(SnapshotHeader { applied })
    }

    fn read_page(&mut self, frame: &Bytes) -> Result<Vec<Row>, FormatError> {
        let mut from = Decoder::open("snapshot page", PAGE, VERSION, frame)?;
        from.expect_plane(self.plane)?;
        if from.u64("page number")? != self.pages {
            return Err(from.malformed("page number"));
        }
        let n = from.u32("row count")?;
        let mut rows = Vec::new();
        for _ in 0..n {
            let key_len = from.u32("key length")? as usize;
            let value_len = from.u32("value length")? as usize;
            let key = frame.slice_ref(from.bytes(key_len, "key")?);
            let value = frame.slice_ref(from.bytes(value_len, "value")?);
            if self.last_key.as_ref().is_some_and(|last| *last >= key) {
                return Err(from.malformed("key order"));
            }
            self.last_key = Some(key.clone());
            rows.push((key, value));
        }
        from.finish()?;
        Ok(rows)
    }

    fn read_end(&self, frame: &Bytes) -> Result<(), FormatError> {
        let mut from = Decoder::open("snapshot end", END, VERSION, frame)?;
        from.expect_plane(self.plane)?;
        let counts = (from.u64("pages")?, from.u64("rows")?);
        let chain = from.bytes(32, "chain")?;
        if counts != (self.pages, self.n_rows) || self.chain.finalize().as_bytes() != chain {
            return Err(from.malformed("chain"));
        }
        from.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::golden;
    use crate::types::{LeaderId, LogId};
    use lakeport_kv::{Durability, Family, Kv, MemKv, WriteBatch};
    use lakeport_types::TimestampMs;

    const FAMILY: Family = Family("t");

    fn rows(n: u32, value_len: usize) -> Arc<dyn Rows> {
        let kv = MemKv::new();
        let mut batch = WriteBatch::new();
        for i in 0..n {
            batch.put(FAMILY, format!("key-{i:06}"), vec![i.to_le_bytes()[0]; value_len]);
        }
        kv.write(batch, Durability::Synced).unwrap();
        kv.snapshot(FAMILY).unwrap()
    }

    fn header() -> SnapshotHeader {
        let leader = LeaderId { term: 1, node_id: 1 };
        SnapshotHeader {
            applied: Applied {
                log_id: Some(LogId::new(leader, 500)),
                stamp: TimestampMs(77),
                ..Applied::default()
            },
        }
    }

    fn frames(rows: Arc<dyn Rows>) -> Vec<Bytes> {
        SnapshotEncoder::new(Plane::Control, rows, header()).collect::<Result<_, _>>().unwrap()
    }

    fn decode(frames: &[Bytes]) -> Result<(SnapshotHeader, Vec<Row>), FormatError> {
        let mut decoder = SnapshotDecoder::new(Plane::Control);
        let mut all = Vec::new();
        for frame in frames {
            all.extend(decoder.frame(frame)?);
        }
        Ok((decoder.finish()?, all))
    }

    #[test]
    fn a_stream_gives_back_every_row() {
        for (n, len) in [(0, 0), (1, 10), (1000, 2000)] {
            let rows = rows(n, len);
            let frames = frames(rows.clone());
            let (head, got) = decode(&frames).unwrap();
            assert_eq!(head, header());
            let all = rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward);
            assert_eq!(got, all.collect::<Result<Vec<_>, _>>().unwrap());
        }
    }

    #[test]
    fn a_stream_is_whole_or_refused() {
        let good = frames(rows(1000, 2000));
        assert!(good.len() > 5);
        for i in 0..good.len() {
            let mut missing = good.clone();
            missing.remove(i);
            assert!(decode(&missing).is_err(), "frame {i} missing");
            let mut doubled = good.clone();
            doubled.insert(i, good[i].clone());
            assert!(decode(&doubled).is_err(), "frame {i} doubled");
            let mut bytes = good[i].to_vec();
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            let mut damaged = good.clone();
            damaged[i] = bytes.into();
            assert!(decode(&damaged).is_err(), "frame {i} damaged");
        }
    }

    #[test]
    fn golden_snapshot() {
        let names = ["snapshot-header", "snapshot-page", "snapshot-end"];
        let frames = frames(rows(3, 8));
        assert_eq!(frames.len(), names.len());
        for (name, frame) in names.iter().zip(&frames) {
            golden::check(name, frame);
        }
        let stored: Vec<Bytes> = names.iter().map(|name| golden::read(name)).collect();
        assert_eq!(decode(&stored).unwrap().1.len(), 3);
    }
}
