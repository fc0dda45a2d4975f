//! A segment: a file of JSON lines that is appended to, and compressed when it is complete.

use super::drives::{check_room, make_dir, remove, replace, sync};
use crate::times;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const PLAIN: &str = ".jsonl";
const SEALED: &str = ".jsonl.zst";
/// The fastest level: it runs on the CPUs that serve requests.
const ZSTD_LEVEL: i32 = 1;
/// No segment is larger: 4 MiB, and the batch that filled it.
const CONTENT_BYTES_MAX: usize = 32 << 20;

/// Records are kept apart by who can cause them, so that a flood of one kind can't displace the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Stream {
    /// Admin changes that took effect, or may have.
    Changes,
    /// Other requests of known users and recipients.
    Requests,
    /// Requests without valid credentials.
    Anonymous,
}

impl Stream {
    pub(crate) const ALL: [Self; 3] = [Self::Changes, Self::Requests, Self::Anonymous];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Changes => "changes",
            Self::Requests => "requests",
            Self::Anonymous => "anonymous",
        }
    }

    /// Its part of `audit.max_size`.
    pub(crate) fn budget(self, max_bytes: u64) -> u64 {
        match self {
            Self::Requests => max_bytes / 10 * 8,
            Self::Changes | Self::Anonymous => max_bytes / 10,
        }
    }
}

/// What is known of some records without reading them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    pub(crate) n_records: u64,
    pub(crate) min_ms: u64,
    pub(crate) max_ms: u64,
}

impl Extent {
    pub(crate) fn one(time_ms: u64) -> Self {
        Self { n_records: 1, min_ms: time_ms, max_ms: time_ms }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.min_ms = match self.n_records {
            0 => other.min_ms,
            _ => self.min_ms.min(other.min_ms),
        };
        self.max_ms = self.max_ms.max(other.max_ms);
        self.n_records += other.n_records;
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) stream: Stream,
    /// When it was begun, in milliseconds; greater than that of every earlier segment of the node.
    pub(crate) id: u64,
    pub(crate) dir: PathBuf,
    pub(crate) extent: Extent,
    /// Size on disk. Of a plain file, only this many bytes count.
    pub(crate) bytes: u64,
    pub(crate) is_sealed: bool,
}

/// The fields by which a line is placed.
#[derive(Deserialize)]
pub(crate) struct Head<'a> {
    pub(crate) id: &'a str,
    pub(crate) time: &'a str,
}

impl<'a> Head<'a> {
    /// With its time in milliseconds; `None` for a line that is no record.
    pub(crate) fn of(line: &'a [u8]) -> Option<(Self, u64)> {
        let head: Self = serde_json::from_slice(line).ok()?;
        let time_ms = times::parse(head.time)?;
        Some((head, time_ms))
    }
}

/// The complete lines, each with its line feed.
pub(crate) fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    memchr::memchr_iter(b'\n', bytes).map(move |end| {
        let line = &bytes[start..=end];
        start = end + 1;
        line
    })
}

/// The records of admin requests. Changes of retention are such records too, in the stream of requests.
pub(super) fn admin_lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_admin = memchr::memmem::Finder::new(br#""event":"admin""#);
    lines(bytes).filter(move |line| is_admin.find(line).is_some())
}

/// The node that wrote a segment with these lines.
pub(crate) fn node_of(content: &[u8]) -> Option<u64> {
    let record: serde_json::Value = serde_json::from_slice(lines(content).next()?).ok()?;
    record.get("node")?.as_u64()
}

pub(crate) fn compress(lines: &[u8]) -> io::Result<Vec<u8>> {
    let mut compressor = zstd::bulk::Compressor::new(ZSTD_LEVEL)?;
    compressor.include_checksum(true)?;
    compressor.compress(lines)
}

pub(crate) fn decompress(packed: &[u8]) -> io::Result<Vec<u8>> {
    let damaged = |why: String| io::Error::new(ErrorKind::InvalidData, why);
    let size = zstd::zstd_safe::get_frame_content_size(packed).ok().flatten();
    let size = size.and_then(|size| usize::try_from(size).ok());
    let size = size.filter(|size| *size <= CONTENT_BYTES_MAX);
    let size = size.ok_or_else(|| damaged("the file is damaged".to_owned()))?;
    zstd::bulk::decompress(packed, size).map_err(|error| damaged(error.to_string()))
}

impl Segment {
    pub(super) fn plain_path(&self) -> PathBuf {
        self.dir.join(self.plain_name())
    }

    pub(super) fn plain_name(&self) -> String {
        format!("{}-{}{PLAIN}", self.stream.name(), self.id)
    }

    fn sealed_name(&self) -> String {
        Self::name_of(self.stream, self.id, self.extent)
    }

    /// The name of a sealed segment.
    pub(crate) fn name_of(stream: Stream, id: u64, extent: Extent) -> String {
        let Extent { n_records, min_ms, max_ms } = extent;
        let stream = stream.name();
        format!("{stream}-{id}-{n_records}-{min_ms}-{max_ms}{SEALED}")
    }

    /// The stream and ID in a segment's name, and the extent if it is sealed.
    pub(crate) fn parse_name(name: &str) -> Option<(Stream, u64, Option<Extent>)> {
        let sealed = name.strip_suffix(SEALED);
        let mut parts = sealed.or(name.strip_suffix(PLAIN)).unwrap_or_default().split('-');
        let stream = parts.next();
        let stream = Stream::ALL.into_iter().find(|s| Some(s.name()) == stream);
        let numbers: Option<Vec<u64>> = parts.map(|part| part.parse().ok()).collect();
        match (stream, numbers.as_deref(), sealed) {
            (Some(stream), Some(&[id]), None) => Some((stream, id, None)),
            (Some(stream), Some(&[id, n_records, min_ms, max_ms]), Some(_)) => {
                let extent = Extent { n_records, min_ms, max_ms };
                Some((stream, id, Some(extent)))
            }
            _ => None,
        }
    }

    /// The segment that a file is; `None` for other files. A plain one counts up to its first damaged line, since a crash
    /// may have torn its end.
    pub(super) fn open(dir: &Path, name: &str) -> io::Result<Option<Self>> {
        let Some((stream, id, extent)) = Self::parse_name(name) else {
            return Ok(None);
        };
        let mut segment = Self {
            stream,
            id,
            dir: dir.to_owned(),
            extent: extent.unwrap_or_default(),
            bytes: 0,
            is_sealed: extent.is_some(),
        };
        if segment.is_sealed {
            segment.bytes = std::fs::metadata(dir.join(name))?.len();
            return Ok(Some(segment));
        }
        let content = std::fs::read(dir.join(name))?;
        for line in lines(&content) {
            let Some((_, time_ms)) = Head::of(line) else {
                break;
            };
            segment.extent.add(Extent::one(time_ms));
            segment.bytes += line.len() as u64;
        }
        Ok(Some(segment))
    }

    /// Appends whole lines, or nothing. Admin changes are small and rare, and may use the last free space.
    pub(super) fn append(&self, lines: &[u8]) -> io::Result<()> {
        let path = self.plain_path();
        let is_new = self.bytes == 0;
        if is_new {
            make_dir(&self.dir)?;
        }
        if self.stream != Stream::Changes {
            check_room(&self.dir)?;
        }
        let mut options = std::fs::OpenOptions::new();
        let file = options.write(true).create_new(is_new).open(&path)?;
        file.write_all_at(lines, self.bytes).inspect_err(|_| {
            let _ = if is_new { remove(&path) } else { file.set_len(self.bytes) };
        })
    }

    /// Flushes what was appended, and the file's name.
    pub(super) fn sync(&self, is_new: bool) -> io::Result<()> {
        sync(&self.plain_path())?;
        if is_new { sync(&self.dir) } else { Ok(()) }
    }

    /// Its lines. It may have been appended to, or sealed, since this description was made; then `NotFound` is possible.
    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        if !self.is_sealed {
            match std::fs::read(self.plain_path()) {
                Ok(mut content) if content.len() as u64 >= self.bytes => {
                    content.truncate(usize::try_from(self.bytes).unwrap_or(usize::MAX));
                    return Ok(content);
                }
                Ok(_) => {
                    return Err(io::Error::new(ErrorKind::InvalidData, "the file was cut short"));
                }
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                Err(_) => {}
            }
        }
        decompress(&std::fs::read(self.dir.join(self.sealed_name()))?)
    }

    /// Compresses it, and returns its new size.
    pub(super) fn seal(&self) -> io::Result<u64> {
        check_room(&self.dir)?;
        let packed = compress(&self.read()?)?;
        replace(&self.dir, &self.sealed_name(), &packed)?;
        remove(&self.plain_path())?;
        Ok(packed.len() as u64)
    }

    pub(super) fn delete(&self) -> io::Result<()> {
        remove(&self.plain_path())?;
        remove(&self.dir.join(self.sealed_name()))
    }
}
