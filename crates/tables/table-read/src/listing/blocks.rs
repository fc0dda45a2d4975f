//! A listing in memory, and how a scan fills it.

use super::cache::Reservation;
use super::{ListingId, Position, Subject, number_of};
use crate::changes::{Change, Changed};
use crate::error::Error;
use crate::kernel::{FileBatch, FileRow};
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Bits of a hash that choose its block. A block of a million-file table has about a thousand files.
const BLOCK_BITS: u32 = 10;
/// Bytes that a block collects before it compresses them: at most 16 MiB are uncompressed for each kind of action.
const SEGMENT_BYTES: usize = 16 * 1024;
/// Fewer bytes are not worth compressing.
const SEGMENT_BYTES_MIN: usize = 1024;
/// Bytes of an empty block, with its entry in the map.
const BLOCK_BYTES: usize = 160;
/// Bytes of schemas and protocols in one listing.
const STATE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Version, action and first bits of the hash.
pub(super) type BlockKey = (u64, u8, u16);

impl Position {
    pub(super) fn block(&self) -> BlockKey {
        let bits = u16::try_from(self.hash >> (u128::BITS - BLOCK_BITS));
        (self.version, self.action, bits.unwrap_or(u16::MAX))
    }
}

/// Entries in the order of the scan. Each is a hash, a length and a file's record.
#[derive(Default)]
pub(super) struct Block {
    /// Of the commit, in milliseconds since the epoch.
    pub(super) timestamp: i64,
    /// Compressed entries, with their length before.
    segments: Vec<(Box<[u8]>, usize)>,
    rest: Vec<u8>,
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::Internal { what: format!("a file listing can't be compressed or read: {error}") }
}

impl Block {
    fn memory(&self) -> usize {
        let segments = self.segments.iter().map(|(bytes, _)| bytes.len() + 32);
        BLOCK_BYTES + self.rest.capacity() + segments.sum::<usize>()
    }

    fn compress(&mut self, compressor: &mut zstd::bulk::Compressor<'_>) -> Result<(), Error> {
        if self.rest.len() < SEGMENT_BYTES_MIN {
            self.rest.shrink_to_fit();
            return Ok(());
        }
        let rest = std::mem::take(&mut self.rest);
        let segment = compressor.compress(&rest).map_err(failed)?;
        self.segments.push((segment[..].into(), rest.len()));
        Ok(())
    }

    /// Appends its entries.
    pub(super) fn read(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        if !self.segments.is_empty() {
            let mut decompressor = zstd::bulk::Decompressor::new().map_err(failed)?;
            for (segment, len) in &self.segments {
                out.extend(decompressor.decompress(segment, *len).map_err(failed)?);
            }
        }
        out.extend_from_slice(&self.rest);
        Ok(())
    }
}

/// The hashes and records of entries.
pub(super) fn entries(mut bytes: &[u8]) -> impl Iterator<Item = (u128, &[u8])> {
    std::iter::from_fn(move || {
        let (hash, rest) = bytes.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (record, rest) = rest.split_at_checked(usize::from_le_bytes(*len))?;
        bytes = rest;
        Some((u128::from_le_bytes(*hash), record))
    })
}

/// Of the decoded path: a checkpoint may encode it differently than the commit did.
fn hash_of(row: &FileRow<'_>) -> u128 {
    let path: Cow<'_, [u8]> = percent_decode_str(row.path()).into();
    let mut first = [0; 16];
    first.copy_from_slice(&blake3::hash(&path).as_bytes()[..16]);
    u128::from_be_bytes(first)
}

/// A window of the order of files; all of it, unless memory is short.
pub(super) struct Listing {
    pub(super) id: ListingId,
    pub(super) subject: Subject,
    /// Of all files, also those outside the window, in any order.
    pub(super) digest: u128,
    /// The protocols and metadata that commits set.
    pub(super) states: Vec<Change>,
    pub(super) blocks: BTreeMap<BlockKey, Block>,
    from: BlockKey,
    /// The first block after the window.
    pub(super) until: Option<BlockKey>,
    memory: Reservation,
}

impl Listing {
    pub(super) fn covers(&self, key: BlockKey) -> bool {
        self.from <= key && self.until.is_none_or(|until| key < until)
    }
}

/// Fills a listing that must cover one block.
pub(super) struct Builder {
    listing: Listing,
    wanted: BlockKey,
    compressor: zstd::bulk::Compressor<'static>,
    record: Vec<u8>,
    /// Of the files that came last.
    version: u64,
    block_bytes: usize,
    state_bytes: usize,
}

impl Builder {
    pub(super) fn new(
        id: ListingId,
        subject: Subject,
        wanted: BlockKey,
        memory: Reservation,
    ) -> Result<Self, Error> {
        Ok(Self {
            listing: Listing {
                id,
                subject,
                digest: 0,
                states: Vec::new(),
                blocks: BTreeMap::new(),
                from: BlockKey::default(),
                until: None,
                memory,
            },
            wanted,
            compressor: zstd::bulk::Compressor::new(1).map_err(failed)?,
            record: Vec::new(),
            version: 0,
            block_bytes: 0,
            state_bytes: 0,
        })
    }

    pub(super) fn add(&mut self, change: Change) -> Result<(), Error> {
        match &change.what {
            Changed::Files(action, files) => {
                if change.version != self.version {
                    self.compress_version()?;
                    self.version = change.version;
                }
                self.add_files(number_of(*action), change.timestamp, files)?;
                self.fit();
                return Ok(());
            }
            Changed::Metadata(metadata) => self.state_bytes += metadata.schema_string.len(),
            Changed::Protocol(_) => {}
        }
        self.state_bytes += size_of::<Change>();
        if self.state_bytes > STATE_BYTES_MAX {
            let first = self.listing.states.first();
            return Err(Error::TooManyVersions {
                start: first.map_or(change.version, |first| first.version),
                end: change.version,
            });
        }
        self.listing.states.push(change);
        Ok(())
    }

    fn add_files(&mut self, action: u8, timestamp: i64, files: &FileBatch) -> Result<(), Error> {
        for row in files.rows() {
            let position = Position { version: self.version, action, hash: hash_of(&row), nth: 0 };
            let listing = &mut self.listing;
            listing.digest = listing.digest.wrapping_add(position.hash);
            if !listing.covers(position.block()) {
                continue;
            }
            self.record.clear();
            row.write_record(&mut self.record);
            let block = listing.blocks.entry(position.block()).or_insert_with(|| {
                self.block_bytes += BLOCK_BYTES;
                Block::default()
            });
            self.block_bytes -= block.memory();
            let len = size_of::<u128>() + size_of::<usize>() + self.record.len();
            if block.rest.len() + len > SEGMENT_BYTES {
                block.compress(&mut self.compressor)?;
            }
            if block.rest.len() + len > block.rest.capacity() {
                let doubled = block.rest.len().min(SEGMENT_BYTES.saturating_sub(block.rest.len()));
                block.rest.reserve_exact(len.max(doubled));
            }
            block.timestamp = timestamp;
            block.rest.extend(position.hash.to_le_bytes());
            block.rest.extend(self.record.len().to_le_bytes());
            block.rest.extend_from_slice(&self.record);
            self.block_bytes += block.memory();
        }
        Ok(())
    }

    /// Compresses what the blocks of the last version have collected.
    fn compress_version(&mut self) -> Result<(), Error> {
        let keys = (self.version, 0, 0)..=(self.version, u8::MAX, u16::MAX);
        for (_, block) in self.listing.blocks.range_mut(keys) {
            self.block_bytes -= block.memory();
            block.compress(&mut self.compressor)?;
            self.block_bytes += block.memory();
        }
        Ok(())
    }

    /// Narrows the window until there is memory for it: first to what is wanted and follows, then from its end.
    fn fit(&mut self) {
        let listing = &mut self.listing;
        while !listing.memory.resize(self.block_bytes + self.state_bytes) {
            if listing.from < self.wanted {
                listing.from = self.wanted;
                listing.blocks = listing.blocks.split_off(&self.wanted);
                self.block_bytes = listing.blocks.values().map(Block::memory).sum();
                continue;
            }
            // One block is kept whatever it takes, or no page could be served.
            if listing.blocks.len() <= 1 {
                return;
            }
            if let Some((key, block)) = listing.blocks.pop_last() {
                listing.until = Some(key);
                self.block_bytes -= block.memory();
            }
        }
    }

    pub(super) fn finish(mut self) -> Result<Listing, Error> {
        self.compress_version()?;
        self.fit();
        Ok(self.listing)
    }
}
