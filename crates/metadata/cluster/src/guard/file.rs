use super::record::{GuardRecord, SLOT_BYTES};
use crate::format::FormatError;
use lakeport_env::{DEFAULT_MODE, replace_file};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const FILE_NAME: &str = "raft-vote-guard";

/// Writes begin and end here, so that no sector is written that holds something else.
const PAGE: usize = 4096;

/// Two slots in a preallocated file. A record goes to the slot that does not hold the newest one,
/// so that a torn write leaves the one before it.
pub(super) struct GuardFile {
    path: PathBuf,
    file: File,
    /// The slot of the newest record.
    newest: usize,
}

/// What was found in a directory.
pub(super) enum Found {
    /// No guard, or one without a single whole record: nothing can be concluded from it.
    Nothing,
    /// The newest whole record.
    Record(GuardRecord),
}

impl GuardFile {
    /// Opens the guard of a directory, or makes an empty one. Fails on a record of a newer version.
    pub(super) fn open(dir: &Path) -> io::Result<(Self, Found)> {
        let path = dir.join(FILE_NAME);
        if !path.try_exists()? {
            create(dir, &path)?;
        }
        let file = OpenOptions::new().read(true).write(true).open(&path)?;
        if file.metadata()?.len() < offset(2) {
            // Cut short: what is missing holds no record.
            file.set_len(offset(2))?;
            file.sync_all()?;
        }
        let mut best: Option<(usize, GuardRecord)> = None;
        for slot in 0..2 {
            let mut bytes = vec![0; SLOT_BYTES];
            file.read_exact_at(&mut bytes, offset(slot))?;
            match GuardRecord::decode(&bytes) {
                Ok(record) if best.as_ref().is_none_or(|b| b.1.sequence < record.sequence) => {
                    best = Some((slot, record));
                }
                Err(e @ FormatError::Version { .. }) => return Err(io::Error::other(e)),
                Ok(_) | Err(_) => {}
            }
        }
        let (newest, found) = match best {
            Some((slot, record)) => (slot, Found::Record(record)),
            None => (1, Found::Nothing),
        };
        Ok((Self { path, file, newest }, found))
    }

    /// Writes a record.
    ///
    /// # Durability
    /// On `Ok` the record is flushed. On `Err` the record before it is still whole.
    pub(super) fn write(&mut self, record: &[u8]) -> io::Result<()> {
        let slot = 1 - self.newest;
        let mut padded = record.to_vec();
        padded.resize(record.len().next_multiple_of(PAGE).min(SLOT_BYTES), 0);
        self.file.write_all_at(&padded, offset(slot))?;
        self.file.sync_data()?;
        self.newest = slot;
        Ok(())
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

fn offset(slot: usize) -> u64 {
    (slot * SLOT_BYTES) as u64
}

/// Makes a guard of full size, so that later writes change no metadata of the file and a flush
/// costs one write.
fn create(dir: &Path, path: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    replace_file(path, &vec![0; 2 * SLOT_BYTES], DEFAULT_MODE)
}

#[cfg(test)]
mod tests {
    use super::super::record::tests::sample;
    use super::*;

    fn newest(dir: &Path) -> Option<u64> {
        match GuardFile::open(dir).unwrap().1 {
            Found::Nothing => None,
            Found::Record(record) => Some(record.sequence),
        }
    }

    #[test]
    fn the_newest_whole_record_counts() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(newest(dir.path()), None);
        let (mut file, _) = GuardFile::open(dir.path()).unwrap();
        // Sequences may skip: the slot must not depend on them.
        for sequence in [1, 2, 4, 6, 9] {
            file.write(&sample(sequence).encode()).unwrap();
            assert_eq!(newest(dir.path()), Some(sequence));
        }
    }

    #[test]
    fn a_torn_write_leaves_the_record_before_it() {
        let dir = tempfile::tempdir().unwrap();
        let (mut file, _) = GuardFile::open(dir.path()).unwrap();
        file.write(&sample(1).encode()).unwrap();
        file.write(&sample(2).encode()).unwrap();
        let at = offset(file.newest) + 40;
        file.file.write_all_at(&[0xff; 8], at).unwrap();
        assert_eq!(newest(dir.path()), Some(1));
        // The damaged slot is the one that the next record goes to.
        let (mut file, _) = GuardFile::open(dir.path()).unwrap();
        file.write(&sample(3).encode()).unwrap();
        assert_eq!(newest(dir.path()), Some(3));
    }

    #[test]
    fn a_guard_cut_short_is_no_guard() {
        let dir = tempfile::tempdir().unwrap();
        let (mut file, _) = GuardFile::open(dir.path()).unwrap();
        file.write(&sample(1).encode()).unwrap();
        file.file.set_len(100).unwrap();
        assert_eq!(newest(dir.path()), None);
        let (mut file, _) = GuardFile::open(dir.path()).unwrap();
        file.write(&sample(2).encode()).unwrap();
        assert_eq!(newest(dir.path()), Some(2));
    }
}
