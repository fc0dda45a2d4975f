//! The files of local copies. See docs/internals/formats/local-copies.md. All I/O here blocks.

use crate::crc;
use crate::stripes::Stripes;
use lakeport_checksum::BLOCK;
use lakeport_env::round_up;
use lakeport_types::{ByteRange, WriteId};
use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// As many as have their checksums in one page.
const CHUNK_BLOCKS: usize = 512;
const CHECKSUM_BYTES: usize = size_of::<u64>();
pub(super) const TABLE_BYTES: usize = CHUNK_BLOCKS * CHECKSUM_BYTES;
pub(crate) const CHUNK_BYTES: u64 = (CHUNK_BLOCKS * BLOCK) as u64;

/// Up to [`CHUNK_BYTES`] of the stored bytes of one write. It is one file, and the unit of placement and eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Chunk {
    /// A hash of the write's id and contents and of the chunk's number. It comes first, so chunks sort in random order.
    tag: u64,
    pub(super) write: WriteId,
    number: u64,
    len: usize,
}

/// Why blocks could not be read from a chunk.
#[derive(Debug)]
pub(super) enum Fault {
    /// The file has only these blocks.
    Unfilled(BlockSet),
    /// The file is gone or truncated.
    Missing,
    Corrupt,
    Io(io::Error),
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::UnexpectedEof => Self::Missing,
            _ => Self::Io(error),
        }
    }
}

impl Chunk {
    /// The chunk that has the byte at `offset` of a write.
    pub(crate) fn at(stripes: &Stripes, offset: u64) -> Self {
        let write = stripes.write;
        let number = offset / CHUNK_BYTES;
        let identity = [&write.to_bytes()[..], &stripes.roots_hash[..], &number.to_be_bytes()[..]];
        let len = in_chunk(stripes.layout.size.saturating_sub(number * CHUNK_BYTES));
        Self { tag: crc::of(&identity.concat()), write, number, len }
    }

    pub(super) fn all(stripes: &Stripes) -> impl Iterator<Item = Self> {
        let numbers = 0..stripes.layout.size.div_ceil(CHUNK_BYTES);
        numbers.map(move |number| Self::at(stripes, number * CHUNK_BYTES))
    }

    pub(super) fn n_blocks(&self) -> usize {
        self.len.div_ceil(BLOCK)
    }

    pub(super) fn file_name(&self) -> String {
        let write = hex::encode(self.write.to_bytes());
        format!("{write}-{}-{}-{:016x}", self.number, self.len, self.tag)
    }

    pub(super) fn parse(file_name: &str) -> Option<Self> {
        let mut fields = file_name.split('-');
        let write = WriteId::from_bytes(&hex::decode(fields.next()?).ok()?)?;
        let number = fields.next()?.parse().ok()?;
        let len = in_chunk(fields.next()?.parse().ok()?);
        let tag = u64::from_str_radix(fields.next()?, 16).ok()?;
        Some(Self { tag, write, number, len }).filter(|chunk| chunk.file_name() == file_name)
    }

    pub(super) fn file_bytes(&self) -> u64 {
        (TABLE_BYTES + round_up(self.len)) as u64
    }

    /// The blocks that cover a range of the write, which starts in this chunk.
    pub(crate) fn blocks_of(&self, range: ByteRange) -> Range<usize> {
        let start = self.number * CHUNK_BYTES;
        in_chunk(range.start - start) / BLOCK..in_chunk(range.end - start).div_ceil(BLOCK)
    }

    /// The range of the write that these blocks hold.
    pub(crate) fn range_of(&self, blocks: &Range<usize>) -> ByteRange {
        let start = self.number * CHUNK_BYTES + (blocks.start * BLOCK) as u64;
        ByteRange { start, end: start + self.len_of(blocks) as u64 }
    }

    pub(crate) fn len_of(&self, blocks: &Range<usize>) -> usize {
        (blocks.end * BLOCK).min(self.len).saturating_sub(blocks.start * BLOCK)
    }

    /// Binds a CRC to its place, so that intact data of another block, chunk or write is rejected.
    fn checksum(&self, block: usize, crc: u64) -> [u8; CHECKSUM_BYTES] {
        (crc ^ self.tag ^ block as u64).to_be_bytes()
    }

    /// Reads blocks into the start of an aligned buffer, verifies them, and returns the CRC of their bytes.
    pub(super) fn read(
        &self,
        directory: &Path,
        blocks: &Range<usize>,
        buffer: &mut [u8],
    ) -> Result<u64, Fault> {
        let file = File::open(directory.join(self.file_name()))?;
        // Only the checksums belong in the page cache, so the kernel must not read ahead.
        let _ = fadvise(&file, 0, None, Advice::Random);
        let mut table = [0; TABLE_BYTES];
        file.read_exact_at(&mut table, 0)?;
        let (table, _) = table.as_chunks::<CHECKSUM_BYTES>();
        let is_filled = |block: usize| table[block] != [0; CHECKSUM_BYTES];
        if !blocks.clone().all(is_filled) {
            let filled = (0..CHUNK_BLOCKS).filter(|block| is_filled(*block));
            return Err(Fault::Unfilled(BlockSet::of(filled)));
        }
        let len = self.len_of(blocks);
        direct(&file, || file.read_exact_at(&mut buffer[..round_up(len)], data_offset(blocks)))?;
        let mut whole = 0;
        for (block, bytes) in blocks.clone().zip(buffer[..len].chunks(BLOCK)) {
            let crc = crc::of(bytes);
            if self.checksum(block, crc) != table[block] {
                return Err(Fault::Corrupt);
            }
            whole = crc::concat(whole, crc, bytes.len());
        }
        Ok(whole)
    }

    /// Opens the file for writing. A new one is sparse. Fails with `StorageFull` unless `keep_free` bytes are free.
    pub(super) fn create(&self, directory: &Path, keep_free: u64) -> io::Result<File> {
        let path = directory.join(self.file_name());
        let open =
            || File::options().write(true).create(true).truncate(false).mode(0o600).open(&path);
        let file = open().or_else(|_| {
            // Its parents are not created: without them the drive is not mounted.
            let _ = std::fs::create_dir(directory);
            open()
        })?;
        let space = rustix::fs::fstatvfs(&file)?;
        if space.f_bavail.saturating_mul(space.f_frsize) < keep_free {
            return Err(ErrorKind::StorageFull.into());
        }
        if file.metadata()?.len() < self.file_bytes() {
            file.set_len(self.file_bytes())?;
        }
        Ok(file)
    }

    /// Writes blocks from the start of an aligned buffer. Nothing is flushed: what a crash loses fails verification.
    pub(super) fn write(
        &self,
        file: &File,
        blocks: &Range<usize>,
        buffer: &mut [u8],
    ) -> io::Result<()> {
        let len = self.len_of(blocks);
        // The buffer is reused, and may hold the plaintext of another object.
        buffer[len..round_up(len)].fill(0);
        let numbered = blocks.clone().zip(buffer[..len].chunks(BLOCK));
        let checksums: Vec<u8> =
            numbered.flat_map(|(block, bytes)| self.checksum(block, crc::of(bytes))).collect();
        direct(file, || file.write_all_at(&buffer[..round_up(len)], data_offset(blocks)))?;
        file.write_all_at(&checksums, (blocks.start * CHECKSUM_BYTES) as u64)
    }
}

fn in_chunk(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX).min(CHUNK_BLOCKS * BLOCK)
}

fn data_offset(blocks: &Range<usize>) -> u64 {
    (TABLE_BYTES + blocks.start * BLOCK) as u64
}

/// Runs a transfer with direct I/O, or through the page cache where the file system refuses that.
fn direct(file: &File, mut transfer: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    if fcntl_setfl(file, OFlags::DIRECT).is_ok() {
        let result = transfer();
        fcntl_setfl(file, OFlags::empty())?;
        if !result.as_ref().is_err_and(|error| error.kind() == ErrorKind::InvalidInput) {
            return result;
        }
    }
    transfer()
}

/// Some blocks of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockSet([u64; CHUNK_BLOCKS / 64]);

impl BlockSet {
    pub(super) const NONE: Self = Self([0; CHUNK_BLOCKS / 64]);
    pub(super) const ALL: Self = Self([u64::MAX; CHUNK_BLOCKS / 64]);

    fn of(blocks: impl Iterator<Item = usize>) -> Self {
        let mut set = Self::NONE;
        set.insert(blocks);
        set
    }

    pub(super) fn without(blocks: &Range<usize>) -> Self {
        Self::of((0..CHUNK_BLOCKS).filter(|block| !blocks.contains(block)))
    }

    pub(super) fn contains(&self, block: usize) -> bool {
        self.0[block / 64] & (1 << (block % 64)) != 0
    }

    pub(super) fn insert(&mut self, blocks: impl Iterator<Item = usize>) {
        blocks.for_each(|block| self.0[block / 64] |= 1 << (block % 64));
    }

    pub(super) fn intersect(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own &= other);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::AlignedBuf;
    use lakeport_proto::index::Striped;

    /// The golden file was computed from the description of the format, in Python.
    #[test]
    fn the_format_is_stable() {
        let record = Striped {
            write_id: vec![1; WriteId::ENCODED_LEN].into(),
            data: 4,
            parity: 2,
            cell_bytes: 1 << 20,
            size: CHUNK_BYTES + BLOCK as u64 + 5,
            roots_hash: vec![2; 32].into(),
            ..Striped::default()
        };
        let chunk = Chunk::at(&Stripes::parse(&record).unwrap(), CHUNK_BYTES);
        let folder = tempfile::tempdir().unwrap();
        let mut buffer = AlignedBuf::from_slice(&[7; 99]);
        chunk.write(&chunk.create(folder.path(), 0).unwrap(), &(1..2), buffer.whole_mut()).unwrap();

        let golden = include_str!("../../tests/data/local-copy.txt");
        let (name, table) = golden.trim().split_once('\n').unwrap();
        let mut expected = hex::decode(table).unwrap();
        expected.resize(TABLE_BYTES + BLOCK, 0);
        expected.extend([7; 5]);
        expected.resize(round_up(expected.len()), 0);
        assert!(std::fs::read(folder.path().join(name)).unwrap() == expected);
        assert_eq!(Chunk::parse(name), Some(chunk));
        assert_eq!(Chunk::parse(&format!("{name}-1")), None);
    }
}
