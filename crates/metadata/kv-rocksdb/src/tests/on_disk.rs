//! What tests do to stores on disk: copies as a killed process leaves them, and damage.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};
use tempfile::TempDir;

/// How long an image waits for a store to come to rest.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Copies a directory as the page cache shows it now: what a killed process leaves.
///
/// The store may be alive. Files are copied one after the other, so what its background work changes
/// meanwhile would make an image of no moment at all: a MANIFEST that names a table which the listing
/// came too early for. Such a copy is thrown away, and begun again.
pub(super) fn image(dir: &Path) -> TempDir {
    let until = Instant::now() + TIMEOUT;
    loop {
        let copy = tempfile::tempdir().unwrap();
        let before = listing(dir);
        let copied = try_copy_tree(dir, copy.path());
        match (before, copied, listing(dir)) {
            (Ok(before), Ok(()), Ok(after)) if before == after => return copy,
            (Err(e), ..) | (_, Err(e), _) | (.., Err(e)) if e.kind() != ErrorKind::NotFound => {
                panic!("image of {}: {e}", dir.display())
            }
            _ => {}
        }
        assert!(Instant::now() < until, "{} never rests", dir.display());
        std::thread::yield_now();
    }
}

/// A file: its path, its identity, its length, and when it was changed last.
type Listed = (PathBuf, u64, u64, SystemTime);

/// What is under a directory, sorted.
fn listing(dir: &Path) -> io::Result<Vec<Listed>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let meta = fs::symlink_metadata(&path)?;
        if meta.is_dir() {
            found.extend(listing(&path)?);
        }
        found.push((path, meta.ino(), meta.len(), meta.modified()?));
    }
    found.sort();
    Ok(found)
}

/// Copies a directory that nobody changes.
pub(super) fn copy_tree(from: &Path, to: &Path) {
    try_copy_tree(from, to).unwrap();
}

fn try_copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&target)?;
            try_copy_tree(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Removes all that is in a directory.
pub(super) fn empty(dir: &Path) {
    fs::remove_dir_all(dir).unwrap();
    fs::create_dir(dir).unwrap();
}

/// All files under a directory, sorted.
pub(super) fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// The log that is written now.
pub(super) fn newest_log(dir: &Path) -> PathBuf {
    let mut logs = files(dir);
    logs.retain(|path| path.extension().is_some_and(|ext| ext == "log"));
    logs.pop().expect("a store has a log")
}

/// Damage to one file.
#[derive(Clone, Copy, Debug)]
pub(super) enum Damage {
    /// Only this many bytes are left.
    Cut(u64),
    /// A bit of this byte is changed.
    Flip(u64),
    /// Zeroes from here to there.
    Zero(u64, u64),
    /// The file is missing.
    Gone,
}

impl Damage {
    /// Damage of each kind all over a file, and more of it at the end.
    pub(super) fn all(len: u64, steps: u64) -> Vec<Self> {
        let mut all = vec![Self::Gone];
        let steps = steps.min(len);
        for step in 0..steps {
            let at = len * step / steps;
            all.push(Self::Cut(at));
            all.push(Self::Flip(at));
            all.push(Self::Zero(at, (at + 512).min(len)));
        }
        for back in [1, 7, 11, 37, 60] {
            if back <= len {
                all.push(Self::Cut(len - back));
                all.push(Self::Flip(len - back));
            }
        }
        all
    }

    pub(super) fn apply(self, path: &Path) {
        let at = |offset: u64| usize::try_from(offset).unwrap();
        let mut bytes = fs::read(path).unwrap();
        match self {
            Self::Cut(len) => bytes.truncate(at(len)),
            Self::Flip(offset) => bytes[at(offset)] ^= 0x10,
            Self::Zero(from, to) => bytes[at(from)..at(to)].fill(0),
            Self::Gone => return fs::remove_file(path).unwrap(),
        }
        fs::write(path, bytes).unwrap();
    }
}
