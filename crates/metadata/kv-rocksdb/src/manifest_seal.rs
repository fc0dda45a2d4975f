//! Proof of how much of RocksDB's MANIFEST there was.
//!
//! RocksDB takes a MANIFEST that ends early for a whole one: tables named only in the lost part
//! are forgotten, their log is long deleted, and rows are missing without a word. (Seen: cutting
//! the last edit off a closed store left holes between older and newer rows.) So the length and
//! hash of the MANIFEST are kept in the pointer file: written after each open, at a clean close,
//! and in between by a write that finds it grown, once a second at most. What was appended since
//! then is not covered at an unclean end.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

/// A MANIFEST is at least this much of this content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ManifestSeal {
    /// Number in the file's name; 0 for no seal. RocksDB starts a new file at each open.
    pub(crate) number: u64,
    pub(crate) len: u64,
    pub(crate) hash: [u8; 32],
}

pub(crate) fn manifest_len(database: &Path) -> io::Result<(u64, u64)> {
    let number = manifest_number(database)?;
    let len = fs::metadata(database.join(file_name(number)))?.len();
    Ok((number, len))
}

impl ManifestSeal {
    /// Seals the MANIFEST in use. What it covers is flushed first: RocksDB may be appending, and
    /// bytes that a power cut takes must not be in the seal.
    pub(crate) fn of(database: &Path) -> io::Result<Self> {
        let number = manifest_number(database)?;
        let mut file = File::open(database.join(file_name(number)))?;
        let len = file.metadata()?.len();
        file.sync_data()?;
        let hash = hash_of(&mut file, len)?;
        Ok(Self { number, len, hash })
    }

    /// Returns what contradicts the seal, if anything does.
    pub(crate) fn contradiction(&self, database: &Path) -> io::Result<Option<String>> {
        if self.number == 0 {
            return Ok(None);
        }
        let number = manifest_number(database)?;
        if number > self.number {
            return Ok(None);
        }
        if number < self.number {
            let newer = file_name(self.number);
            return Ok(Some(format!("CURRENT names an older file than {newer}")));
        }
        let name = file_name(number);
        let mut file = match File::open(database.join(&name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Some(format!("{name} is missing")));
            }
            file => file?,
        };
        let len = file.metadata()?.len();
        if len < self.len {
            return Ok(Some(format!("{name} has {len} of {} bytes", self.len)));
        }
        let same = hash_of(&mut file, self.len)? == self.hash;
        Ok((!same).then(|| format!("{name} was changed")))
    }
}

fn hash_of(file: &mut File, len: u64) -> io::Result<[u8; 32]> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(file.take(len))?;
    Ok(*hasher.finalize().as_bytes())
}

fn manifest_number(database: &Path) -> io::Result<u64> {
    let content = fs::read(database.join("CURRENT"))?;
    let number = std::str::from_utf8(&content)
        .ok()
        .and_then(|text| text.trim_end().strip_prefix("MANIFEST-"))
        .and_then(|number| number.parse().ok());
    number.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "CURRENT is corrupt"))
}

fn file_name(number: u64) -> String {
    format!("MANIFEST-{number:06}")
}
