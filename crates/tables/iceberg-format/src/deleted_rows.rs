//! Deletion vectors, as Iceberg and Delta store them.
//!
//! Both formats use the same bytes: a magic number and a 64-bit Roaring bitmap. Iceberg stores them in a Puffin file as
//! a blob of type `deletion-vector-v1`, Delta in a file of its own or inline in its log. In both kinds of file, a
//! length precedes them and a checksum follows.

use crate::file_error::FileError;
use crc_fast::CrcAlgorithm;
use roaring::{RoaringBitmap, RoaringTreemap};
use std::ops::BitOrAssign;

/// Precedes the bitmap.
const MAGIC: [u8; 4] = [0xd1, 0xd3, 0x39, 0x64];
/// The length before the magic number, and the checksum after the bitmap.
const FRAMING_BYTES: usize = 4 + 4;
/// The memory of a Roaring container or bitmap, besides its values. A container covers 65,536 positions.
const CONTAINER_BYTES: usize = 64;
/// Most containers and bitmaps of a stored vector, where each may take ten bytes. That covers a file of 68 billion rows.
const CONTAINERS_MAX: usize = 1 << 20;
/// The positions whose runs are expanded together, to at most 2 MiB.
const EXPANDED_POSITIONS: u32 = 1 << 24;

/// A deletion vector: the positions of deleted rows in a data file, counted from 0.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DeletedRows(RoaringTreemap);

/// An inline deletion vector of a Delta log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InlineVector {
    /// The bytes in Z85.
    pub text: String,
    /// The size in bytes, before padding to a multiple of four.
    pub len: usize,
}

impl DeletedRows {
    pub fn insert(&mut self, position: u64) {
        self.0.insert(position);
    }

    pub fn contains(&self, position: u64) -> bool {
        self.0.contains(position)
    }

    pub fn len(&self) -> u64 {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes all positions from `end` on.
    pub fn truncate(&mut self, end: u64) {
        self.0.remove_range(end..);
    }

    /// The positions, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u64> + '_ {
        self.0.iter()
    }

    /// Approximate bytes of memory.
    pub fn memory(&self) -> usize {
        let n_containers: usize = self.0.bitmaps().map(|(_, bitmap)| containers(bitmap)).sum();
        self.0.serialized_size() + n_containers * CONTAINER_BYTES
    }

    /// Reads a Puffin blob of type `deletion-vector-v1`, or a record of a Delta deletion vector file: they are the
    /// same.
    pub fn from_blob(blob: &[u8]) -> Result<Self, FileError> {
        let invalid = |what: &str| FileError::invalid(format!("a deletion vector {what}"));
        let (len, rest) = blob.split_first_chunk().ok_or_else(|| invalid("is truncated"))?;
        let (vector, checksum) = rest.split_last_chunk().ok_or_else(|| invalid("is truncated"))?;
        if usize::try_from(u32::from_be_bytes(*len)) != Ok(vector.len()) {
            return Err(invalid("does not match its declared length"));
        }
        if crc32(vector) != *checksum {
            return Err(invalid("does not match its checksum"));
        }
        Self::from_vector(vector)
    }

    /// Reads an inline deletion vector, as [`Self::to_inline`] writes it.
    pub fn from_inline(text: &str) -> Result<Self, FileError> {
        let vector = z85::decode(text);
        let invalid = |_| FileError::invalid("a deletion vector is not Z85".to_owned());
        Self::from_vector(&vector.map_err(invalid)?)
    }

    fn from_vector(vector: &[u8]) -> Result<Self, FileError> {
        let invalid = |what: &str| FileError::invalid(format!("a deletion vector {what}"));
        let rest = vector.strip_prefix(&MAGIC).ok_or_else(|| invalid("has an unknown format"))?;
        let broken = || invalid("has an invalid bitmap");
        let (n_bitmaps, mut rest) = rest.split_first_chunk().ok_or_else(broken)?;
        let mut bitmaps = Vec::new();
        let mut n_containers = 0;
        for _ in 0..u64::from_le_bytes(*n_bitmaps) {
            let (key, after) = rest.split_first_chunk().ok_or_else(broken)?;
            rest = after;
            let bitmap = RoaringBitmap::deserialize_from(&mut rest).map_err(|_| broken())?;
            n_containers += containers(&bitmap);
            if n_containers > CONTAINERS_MAX {
                return Err(invalid("has positions in more rows than a file can have"));
            }
            bitmaps.push((u32::from_le_bytes(*key), bitmap));
        }
        Ok(Self(RoaringTreemap::from_bitmaps(bitmaps)))
    }

    /// The blob or record: length, magic number, bitmap, checksum. The same positions give the same bytes, in whatever
    /// order they were inserted.
    pub fn to_blob(&self) -> Vec<u8> {
        let vector = self.vector();
        let mut blob = Vec::with_capacity(vector.len() + FRAMING_BYTES);
        let len = u32::try_from(vector.len()).unwrap_or(u32::MAX);
        blob.extend_from_slice(&len.to_be_bytes());
        blob.extend_from_slice(&vector);
        blob.extend_from_slice(&crc32(&vector));
        blob
    }

    /// The inline form, for a Delta log.
    pub fn to_inline(&self) -> InlineVector {
        let mut vector = self.vector();
        let len = vector.len();
        vector.resize(len.next_multiple_of(4), 0);
        let text = z85::encode(&vector);
        InlineVector { text, len }
    }

    fn vector(&self) -> Vec<u8> {
        let canonical = self.0.bitmaps().map(|(key, bitmap)| (key, canonical(bitmap)));
        let canonical = RoaringTreemap::from_bitmaps(canonical);
        let mut vector = Vec::with_capacity(MAGIC.len() + canonical.serialized_size());
        vector.extend_from_slice(&MAGIC);
        let written = canonical.serialize_into(&mut vector);
        written.expect("memory takes everything");
        vector
    }
}

/// The number of containers, plus one for the bitmap itself.
fn containers(bitmap: &RoaringBitmap) -> usize {
    bitmap.statistics().n_containers as usize + 1
}

/// Encodes a bitmap anew, because a container that is equally small in two encodings keeps the one that it has.
fn canonical(bitmap: &RoaringBitmap) -> RoaringBitmap {
    let encode = |mut part: RoaringBitmap| {
        part.remove_run_compression();
        part.optimize();
        part
    };
    if bitmap.statistics().n_run_containers <= EXPANDED_POSITIONS >> 16 {
        return encode(bitmap.clone());
    }
    // A run of six bytes expands to 8 KiB.
    let mut whole = RoaringBitmap::new();
    for start in (0..=bitmap.max().unwrap_or(0)).step_by(EXPANDED_POSITIONS as usize) {
        let mut range = RoaringBitmap::new();
        range.insert_range(start..=start + (EXPANDED_POSITIONS - 1));
        whole |= &encode(bitmap & &range);
    }
    whole
}

fn crc32(bytes: &[u8]) -> [u8; 4] {
    let [.., a, b, c, d] = crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, bytes).to_be_bytes();
    [a, b, c, d]
}

impl BitOrAssign<&Self> for DeletedRows {
    fn bitor_assign(&mut self, other: &Self) {
        self.0 |= &other.0;
    }
}

impl Extend<u64> for DeletedRows {
    fn extend<I: IntoIterator<Item = u64>>(&mut self, positions: I) {
        self.0.extend(positions);
    }
}

impl FromIterator<u64> for DeletedRows {
    fn from_iter<I: IntoIterator<Item = u64>>(positions: I) -> Self {
        Self(positions.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Made by Delta's Spark connector, as delta-kernel's tests have it.
    const OF_DELTA: &str = "^Bg9^0rr910000000000iXQKl0rr91000f55c8Xg0@@D72lkbi5=-{L";

    #[test]
    fn what_delta_wrote_is_read_and_written_alike() {
        let rows: DeletedRows = [3, 4, 7, 11, 18, 29].into_iter().collect();
        let inline = rows.to_inline();
        assert_eq!((inline.text.as_str(), inline.len), (OF_DELTA, 44));
    }

    #[test]
    fn broken_blobs_are_refused() {
        let rows: DeletedRows = [3, 1 << 40].into_iter().collect();
        let blob = rows.to_blob();
        assert_eq!(DeletedRows::from_blob(&blob).unwrap(), rows);
        for at in 0..blob.len() {
            let mut broken = blob.clone();
            broken[at] ^= 1;
            assert!(DeletedRows::from_blob(&broken).is_err(), "{at}");
            assert!(DeletedRows::from_blob(&blob[..at]).is_err(), "{at}");
        }
    }

    #[test]
    fn long_runs_are_encoded_in_parts_to_the_same_bytes() {
        let mut bitmap = RoaringBitmap::from_iter([1, 2, 3, 70_000, u32::MAX]);
        bitmap.insert_range(200_000..3 * EXPANDED_POSITIONS + 3);
        bitmap.optimize();
        assert!(bitmap.statistics().n_run_containers > EXPANDED_POSITIONS >> 16);
        let mut at_once = bitmap.clone();
        at_once.remove_run_compression();
        at_once.optimize();
        let bytes = |bitmap: &RoaringBitmap| {
            let mut bytes = Vec::new();
            bitmap.serialize_into(&mut bytes).unwrap();
            bytes
        };
        assert_eq!(bytes(&canonical(&bitmap)), bytes(&at_once));
    }

    #[test]
    fn a_vector_with_too_many_containers_is_refused() {
        let sparse = |n: u64| (0..n).map(|at| at << 16).collect::<DeletedRows>().to_blob();
        assert!(DeletedRows::from_blob(&sparse(100_000)).unwrap().memory() > 100_000 * 64);
        let refusal = DeletedRows::from_blob(&sparse(CONTAINERS_MAX as u64)).unwrap_err();
        assert!(refusal.to_string().contains("more rows than a file can have"));
    }

    /// Clients are told the size of a vector before it is generated again for download.
    #[test]
    fn the_bytes_do_not_depend_on_how_rows_came() {
        let all: Vec<u64> = (0..200_000).filter(|n| n % 3 == 0 || *n < 70_000).collect();
        let whole: DeletedRows = all.iter().copied().collect();
        let mut parts = DeletedRows::default();
        for part in all.chunks(1_000).rev() {
            let part: DeletedRows = part.iter().rev().copied().collect();
            parts |= &part;
        }
        assert_eq!(parts.to_blob(), whole.to_blob());
    }

    proptest! {
        #[test]
        fn nor_on_what_was_read_before(a: Vec<u16>, n_in_a_row in 0..9_u64) {
            let runs: DeletedRows =
                a.iter().flat_map(|n| u64::from(*n)..u64::from(*n) + n_in_a_row).collect();
            let mut read = DeletedRows::from_blob(&runs.to_blob()).unwrap();
            prop_assert_eq!(&read, &runs);
            let more: DeletedRows = [5, 6, 7].into_iter().collect();
            read |= &more;
            let all: DeletedRows = more.iter().chain(runs.iter()).collect();
            prop_assert_eq!(read.to_blob(), all.to_blob());
        }

        #[test]
        fn never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = DeletedRows::from_blob(&bytes);
            let framed = [&MAGIC[..], &bytes].concat();
            let len = u32::try_from(framed.len()).unwrap().to_be_bytes();
            let _ = DeletedRows::from_blob(&[&len[..], &framed, &crc32(&framed)].concat());
        }
    }
}
