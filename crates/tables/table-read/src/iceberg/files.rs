//! Files of one table, for threads that may wait.

use super::file_cache::FileCache;
use crate::error::Error;
use crate::kernel::Cancel;
use crate::limits::{FILE_WINDOW_BYTES, FILE_WINDOWS};
use crate::store::{Body, ObjectFacts, ReadOnlyStore, StoreError};
use crate::table_ref::TableRef;
use bytes::{Buf, Bytes};
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use lakeport_iceberg_format::FileError;
use lakeport_types::MAX_KEY_BYTES;
use parking_lot::Mutex;
use parquet::errors::ParquetError;
use parquet::file::metadata::ParquetMetaData;
use parquet::file::reader::{ChunkReader, Length};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::{fmt, io};
use tokio::runtime::Handle;

/// Bytes read from the end of a Parquet file first: the whole footer of most files.
pub(crate) const TAIL_BYTES: u64 = 16 * 1024;

/// Reads files of one table. Iceberg names them by URIs, which are not encoded.
#[derive(Clone)]
pub struct Files {
    pub store: ReadOnlyStore,
    pub handle: Handle,
    /// The locations that may be read.
    pub table: TableRef,
    pub cancel: Cancel,
    /// Set where the decoded metadata and manifests of an Iceberg table are kept.
    pub cache: Option<FileCache>,
}

pub fn split_uri(uri: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = uri.split_once("://")?;
    let (bucket, key) = rest.split_once('/')?;
    (matches!(scheme, "s3" | "s3a" | "s3n") && !key.is_empty()).then_some((bucket, key))
}

impl Files {
    /// The same, for as long as a query is not given up.
    pub fn until(&self, cancel: &Cancel) -> Self {
        Self { cancel: cancel.clone(), ..self.clone() }
    }

    /// The key of a file, which must be in one of the table's locations.
    pub fn key<'a>(&self, uri: &'a str) -> Result<&'a str, Error> {
        let is_inside = |(bucket, key): &(&str, &str)| {
            *bucket == self.table.bucket && key.len() <= MAX_KEY_BYTES && self.table.contains(key)
        };
        let inside = split_uri(uri).filter(is_inside);
        inside.map(|(_, key)| key).ok_or_else(|| Error::OutsidePath { path: uri.to_owned() })
    }

    /// A whole file, from its beginning.
    pub fn open(&self, uri: &str) -> Result<FileBody, Error> {
        let key = self.key(uri)?;
        Ok(self.open_key(&self.table.bucket, key)?.1)
    }

    /// The same with its object, also for a file that the catalog itself names.
    pub(crate) fn open_key(
        &self,
        bucket: &str,
        key: &str,
    ) -> Result<(ObjectFacts, FileBody), Error> {
        let read = self.wait(self.store.read(bucket, key, None));
        let (object, _, body) = read.map_err(explain_store)?;
        Ok((object, FileBody { files: self.clone(), body: Some(body), piece: Bytes::new() }))
    }

    /// Whether a key still has this object, and the object can be decrypted.
    pub(super) fn can_read(&self, bucket: &str, object: &ObjectFacts) -> bool {
        let read = self.wait(self.store.read(bucket, &object.key, Some(0..1)));
        read.is_ok_and(|(found, _, _)| found == *object)
    }

    /// Some bytes of a file.
    pub(crate) fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.wait(self.fetch(key, range).map_ok(|(bytes, _)| bytes))
    }

    /// Some bytes of an object, and its size.
    async fn fetch(&self, key: &str, range: Range<u64>) -> Result<(Bytes, u64), StoreError> {
        let read = self.store.read(&self.table.bucket, key, Some(range));
        let (object, _, body) = read.await?;
        let pieces: Vec<Bytes> = body.try_collect().await?;
        let bytes = match pieces.as_slice() {
            [whole] => whole.clone(),
            pieces => pieces.concat().into(),
        };
        Ok((bytes, object.size))
    }

    /// The footer of a Parquet file that is listed with `size` bytes, and the object's real size; `None` if it has no
    /// footer there. Of a footer that is longer than `len_max`, only the start is read.
    pub async fn footer(
        &self,
        key: &str,
        size: u64,
        len_max: u64,
    ) -> Result<Option<(Bytes, u64)>, StoreError> {
        if size == 0 {
            return Ok(None);
        }
        let (tail, real_size) = match self.fetch(key, size.saturating_sub(TAIL_BYTES)..size).await {
            Err(StoreError::Range { .. }) => return Ok(None),
            tail => tail?,
        };
        let Some((before, &[a, b, c, d, b'P', b'A', b'R', b'1'])) = tail.split_last_chunk::<8>()
        else {
            return Ok(None);
        };
        let len = u32::from_le_bytes([a, b, c, d]);
        if let Some(start) = before.len().checked_sub(len as usize) {
            return Ok(Some((tail.slice(start..before.len()), real_size)));
        }
        match size.checked_sub(u64::from(len) + 8) {
            Some(start) => self.fetch(key, start..start + len_max.min(len.into())).await.map(Some),
            None => Ok(None),
        }
    }

    /// A Parquet file of a known size.
    pub(crate) fn parquet(&self, uri: &str, size: u64) -> Result<ParquetFile, Error> {
        self.parquet_in(uri, size, Windows::default())
    }

    /// A Parquet file of `size` bytes, read in the given windows.
    pub fn parquet_in(&self, uri: &str, size: u64, kept: Windows) -> Result<ParquetFile, Error> {
        Ok(ParquetFile(Arc::new(Windowed {
            key: self.key(uri)?.to_owned(),
            files: self.clone(),
            size,
            kept,
            chunks: Vec::new(),
            windows: Mutex::default(),
            failure: Mutex::default(),
        })))
    }

    /// Waits for the store, but no longer than somebody waits for the query.
    pub fn wait<T>(
        &self,
        work: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        self.cancel.wait(&self.handle, work).unwrap_or_else(|| {
            Err(StoreError::Unavailable { what: "the query was cancelled".to_owned() })
        })
    }
}

pub fn explain(uri: &str, error: FileError) -> Error {
    match error {
        FileError::Read(error) => {
            let inner = error.get_ref().and_then(|e| e.downcast_ref::<StoreError>());
            match inner {
                Some(error) => explain_store(error.clone()),
                None => Error::invalid_metadata(format!("'{uri}' is truncated")),
            }
        }
        FileError::Invalid { what } => Error::invalid_metadata(format!("'{uri}': {what}")),
        FileError::Unsupported { what } => Error::Unsupported { what },
    }
}

/// A file that is named and is not there is the fault of the table.
pub fn explain_store(error: StoreError) -> Error {
    match error {
        StoreError::NotFound { key } => {
            Error::invalid_metadata(format!("a file of the table is missing: '{key}'"))
        }
        StoreError::Range { .. } => {
            Error::invalid_metadata("a file of the table is truncated".to_owned())
        }
        other => Error::Store(other),
    }
}

/// The bytes of a file, as they come.
pub struct FileBody {
    files: Files,
    body: Option<Body>,
    piece: Bytes,
}

impl io::Read for FileBody {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(body) = &mut self.body else {
                return Ok(0);
            };
            let next = async { body.next().await.transpose() };
            match self.files.wait(next).map_err(io::Error::other)? {
                Some(piece) => self.piece = piece,
                None => self.body = None,
            }
        }
        let n = out.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut out[..n]);
        Ok(n)
    }
}

/// A Parquet file, read in windows: its reader asks for many small parts that lie side by side, and
/// each question to the store costs as much as a window.
#[derive(Clone)]
pub struct ParquetFile(Arc<Windowed>);

/// The smallest window at the end of a column chunk, so that small chunks share a read.
const CHUNK_WINDOW_BYTES_MIN: u64 = 256 << 10;

/// How much of a file is read at once, and how many such parts are kept.
#[derive(Clone, Copy, Debug)]
pub struct Windows {
    /// The size of one.
    pub bytes: u64,
    pub number: usize,
}

impl Default for Windows {
    /// For who reads a few of its columns.
    fn default() -> Self {
        Self { bytes: FILE_WINDOW_BYTES, number: FILE_WINDOWS }
    }
}

/// A range of a file in the pieces that the store gave, each with its position. Joining them would copy every byte.
struct Window {
    range: Range<u64>,
    pieces: Vec<(u64, Bytes)>,
}

impl Window {
    fn new(start: u64, pieces: Vec<Bytes>) -> Self {
        let mut window = Self { range: start..start, pieces: Vec::new() };
        for piece in pieces {
            let from = window.range.end;
            window.range.end += piece.len() as u64;
            window.pieces.push((from, piece));
        }
        window
    }

    /// Returns the pieces from `start` to the window's end, if `start` is within the window.
    fn tail(&self, start: u64) -> Option<Vec<Bytes>> {
        let first = self.bytes(start, 0).filter(|_| self.range.contains(&start))?;
        let later = self.pieces.iter().filter(|(from, _)| *from > start);
        Some(std::iter::once(first).chain(later.map(|(_, piece)| piece.clone())).collect())
    }

    /// Returns at least `len` bytes from `start` on, or `None` if the window has fewer.
    fn bytes(&self, start: u64, len: usize) -> Option<Bytes> {
        let at = self.pieces.partition_point(|(from, _)| *from <= start).checked_sub(1)?;
        let (from, piece) = &self.pieces[at];
        let skipped = usize::try_from(start - from).ok().filter(|n| *n <= piece.len())?;
        if piece.len() - skipped >= len {
            return Some(piece.slice(skipped..));
        }
        let mut joined = Vec::with_capacity(len);
        let mut rest = self.pieces[at + 1..].iter();
        joined.extend_from_slice(&piece[skipped..]);
        while joined.len() < len {
            let (_, next) = rest.next()?;
            joined.extend_from_slice(&next[..next.len().min(len - joined.len())]);
        }
        Some(joined.into())
    }
}

struct Windowed {
    files: Files,
    key: String,
    size: u64,
    kept: Windows,
    /// The column chunks in the order of the file, if they are known.
    chunks: Vec<Range<u64>>,
    /// The window that was used last comes last.
    windows: Mutex<VecDeque<Arc<Window>>>,
    /// Why the store did not answer: readers of Parquet pass on no more than a text.
    failure: Mutex<Option<StoreError>>,
}

impl ParquetFile {
    #[must_use]
    pub fn with_windows(&self, kept: Windows) -> Self {
        self.with_chunks(kept, Vec::new())
    }

    /// Returns the file for a reader that goes through each column chunk from its start to its end. A window then reaches little
    /// into the next chunk, and is dropped when its reader has moved on.
    #[must_use]
    pub fn with_column_windows(&self, kept: Windows, footer: &ParquetMetaData) -> Self {
        let chunks = footer.row_groups().iter().flat_map(|group| group.columns());
        let chunks = chunks.map(|chunk| chunk.byte_range()).map(|(start, len)| start..start + len);
        let mut chunks = Vec::from_iter(chunks);
        chunks.sort_unstable_by_key(|chunk| chunk.start);
        self.with_chunks(kept, chunks)
    }

    fn with_chunks(&self, kept: Windows, chunks: Vec<Range<u64>>) -> Self {
        Self(Arc::new(Windowed {
            key: self.0.key.clone(),
            files: self.0.files.clone(),
            size: self.0.size,
            kept,
            chunks,
            windows: Mutex::default(),
            failure: Mutex::default(),
        }))
    }

    pub fn explain(&self, error: &impl fmt::Display) -> Error {
        match self.0.failure.lock().take() {
            Some(error) => explain_store(error),
            None => Error::invalid_metadata(format!("'{}': {error}", self.0.key)),
        }
    }
}

impl Windowed {
    /// The bytes from `start` on, `len` at least.
    fn bytes(&self, start: u64, len: usize) -> Result<Bytes, StoreError> {
        let end = start.saturating_add(len as u64);
        if end > self.size {
            return Err(StoreError::Range { size: self.size });
        }
        if let Some(node) = &self.files.store.node {
            node.note_use(&self.key);
        }
        let found = {
            let mut windows = self.windows.lock();
            let at = windows
                .iter()
                .position(|window| window.range.start <= start && end <= window.range.end);
            let found = at.and_then(|at| windows.remove(at));
            windows.extend(found.clone());
            found
        };
        let window = match found {
            Some(found) => found,
            None => self.load(start, end)?,
        };
        // The reader has reached the end of its chunk, which no other reader needs.
        if let Some(chunk) = self.chunk_at(start).filter(|chunk| chunk.end == end && len > 0) {
            self.windows.lock().retain(|old| old.range.start < chunk.start || end < old.range.end);
        }
        let bytes = (end <= window.range.end).then(|| window.bytes(start, len));
        bytes.flatten().ok_or(StoreError::Range { size: self.size })
    }

    fn chunk_at(&self, position: u64) -> Option<&Range<u64>> {
        let at = self.chunks.partition_point(|chunk| chunk.start <= position).checked_sub(1)?;
        Some(&self.chunks[at]).filter(|chunk| chunk.contains(&position))
    }

    /// Reads a window that begins at `start`. At the end of the file, where readers begin, it reaches back. Bytes at its start
    /// that an earlier window has are not read again.
    fn load(&self, start: u64, end: u64) -> Result<Arc<Window>, StoreError> {
        let tail = |window: &Arc<Window>| window.tail(start).filter(|_| window.range.end < end);
        let known = self.windows.lock().iter().rev().find_map(tail);
        let n_known = known.iter().flatten().map(|piece| piece.len() as u64).sum::<u64>();
        let chunk = self.chunk_at(start);
        let last = self.size.saturating_sub(self.kept.bytes);
        let from =
            if known.is_some() || chunk.is_some() { start + n_known } else { start.min(last) };
        let wanted = chunk.map_or(u64::MAX, |chunk| chunk.end.saturating_sub(from));
        let ahead = wanted.max(CHUNK_WINDOW_BYTES_MIN).min(self.kept.bytes);
        let end = end.max(from + ahead).min(self.size);
        let read = self.files.store.read(&self.files.table.bucket, &self.key, Some(from..end));
        let read = read.and_then(|(_, _, body)| body.try_collect::<Vec<Bytes>>());
        let pieces = self.files.wait(read).inspect_err(|error| {
            *self.failure.lock() = Some(error.clone());
        })?;
        let window =
            Arc::new(Window::new(from - n_known, [known.unwrap_or_default(), pieces].concat()));
        let mut windows = self.windows.lock();
        if let Some(chunk) = chunk {
            windows.retain(|old| old.range.start < chunk.start || from < old.range.end);
        }
        windows.push_back(Arc::clone(&window));
        if windows.len() > self.kept.number {
            windows.pop_front();
        }
        Ok(window)
    }
}

impl Length for ParquetFile {
    fn len(&self) -> u64 {
        self.0.size
    }
}

impl ChunkReader for ParquetFile {
    type T = PartReader;

    fn get_read(&self, start: u64) -> parquet::errors::Result<PartReader> {
        Ok(PartReader { file: Arc::clone(&self.0), at: start })
    }

    fn get_bytes(&self, start: u64, length: usize) -> parquet::errors::Result<Bytes> {
        let bytes = self.0.bytes(start, length);
        let bytes = bytes.map_err(|error| ParquetError::External(Box::new(error)))?;
        Ok(bytes.slice(..length))
    }
}

/// Reads a Parquet file from somewhere on.
pub struct PartReader {
    file: Arc<Windowed>,
    at: u64,
}

impl io::Read for PartReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.at >= self.file.size || out.is_empty() {
            return Ok(0);
        }
        let bytes = self.file.bytes(self.at, 1).map_err(io::Error::other)?;
        let n = out.len().min(bytes.len());
        out[..n].copy_from_slice(&bytes[..n]);
        self.at += n as u64;
        Ok(n)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_has_every_range_across_its_pieces() {
        let all = Bytes::from_static(b"0123456789");
        let window = Window::new(100, [0..3, 3..3, 3..4, 4..10].map(|at| all.slice(at)).to_vec());
        for start in 0..=10 {
            for len in 0..=10 - start {
                let bytes = window.bytes(100 + start as u64, len).unwrap();
                assert!(bytes.len() >= len && all[start..].starts_with(&bytes), "{start}, {len}");
            }
            assert_eq!(window.bytes(100 + start as u64, 11 - start), None);
            let tail = window.tail(100 + start as u64).map(|pieces| pieces.concat());
            assert_eq!(tail, (start < 10).then(|| all[start..].to_vec()));
        }
        assert_eq!(window.bytes(99, 1), None);
    }
}
