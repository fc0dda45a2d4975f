//! The bytes of a data file to upload.

use super::{LocalFile, Payload, StoreError};
use bytes::Bytes;
use futures::{StreamExt, stream};
use std::path::PathBuf;

/// Bytes that a stream reads at a time.
const PIECE_BYTES: u64 = 1 << 20;

/// The beginning of a local file, followed by a new end.
#[derive(Clone, Debug)]
pub struct Content {
    pub file: LocalFile,
    /// How many of its bytes are used.
    pub kept: u64,
    /// What follows them: a new Parquet footer, or nothing.
    pub end: Bytes,
}

impl Content {
    /// A file of `size` bytes, unchanged.
    pub fn of_file(path: PathBuf, size: u64) -> Self {
        Self { file: LocalFile::at(path), kept: size, end: Bytes::new() }
    }

    /// All that a file has now.
    pub fn of_local(file: LocalFile) -> Self {
        Self { kept: file.size(), file, end: Bytes::new() }
    }

    pub fn size(&self) -> u64 {
        self.kept + self.end.len() as u64
    }

    /// Reads `len` bytes from `start`.
    pub fn read(&self, start: u64, len: u64) -> std::io::Result<Bytes> {
        let stop = start + len;
        let of_file = self.kept.clamp(start, stop) - start;
        let mut bytes = vec![0; usize::try_from(of_file).map_err(std::io::Error::other)?];
        if of_file > 0 {
            self.file.read_exact_at(&mut bytes, start)?;
        }
        let index_of =
            |at: u64| usize::try_from(at.saturating_sub(self.kept)).unwrap_or(usize::MAX);
        let rest = self.end.get(index_of(start)..index_of(stop));
        bytes.extend_from_slice(rest.unwrap_or_default());
        Ok(bytes.into())
    }

    pub(super) fn payload(&self) -> Payload {
        let content = self.clone();
        let size = self.size();
        let pieces = stream::iter(0..size.div_ceil(PIECE_BYTES)).then(move |n| {
            let content = content.clone();
            let start = n * PIECE_BYTES;
            let read = move || content.read(start, PIECE_BYTES.min(size - start));
            async move {
                let read = tokio::task::spawn_blocking(read).await;
                let read = read.map_err(StoreError::unavailable)?;
                read.map_err(StoreError::unavailable)
            }
        });
        Payload { size: Some(size), ..Payload::stream(pieces.boxed()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_go_over_the_new_end() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a");
        std::fs::write(&path, "0123456789").unwrap();
        let content =
            Content { file: LocalFile::at(path), kept: 6, end: Bytes::from_static(b"abcd") };
        assert_eq!(content.size(), 10);
        for (start, len, expected) in
            [(0, 10, "012345abcd"), (0, 3, "012"), (4, 4, "45ab"), (6, 2, "ab"), (8, 2, "cd")]
        {
            let read = content.read(start, len).unwrap();
            assert_eq!(read, expected, "{start} {len}");
        }
        std::fs::write(content.file.path(), "012").unwrap();
        assert!(content.read(0, 10).is_err());
    }
}
