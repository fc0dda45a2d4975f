//! Opens and creates the metadata store of a node.

use crate::layout::{Layout, make_dir, on_drives};
use crate::store::Opener;
use anyhow::{Context, Result, anyhow, bail};
use lakeport_env::{DEFAULT_MODE, DriveCall, replace_file, wait_for_drives};
use lakeport_kv::{Error, MirroredKv};
use lakeport_kv_rocksdb::RocksKv;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// In a drive's `node` directory: see `docs/internals/formats/metadata-store.md`.
const SUPERSEDED: &str = "superseded.json";

/// No current copy of the metadata store is on the drives that are present.
#[derive(Debug, thiserror::Error)]
#[error("this node has no current copy of its metadata: {0}")]
pub(crate) struct MetadataLost(pub(crate) String);

/// Metadata stores that were replaced by a new one, and must never be opened again.
#[derive(Serialize, Deserialize)]
struct Superseded {
    version: u32,
    sets: BTreeSet<String>,
}

/// With less free space than this, opening a metadata store may fail for that alone.
const FREE_BYTES_MIN: u64 = 1024 * 1024;

/// The folder of the vote guard in a `--meta-dir`.
const GUARD: &str = "guard";

/// Where the metadata store of a node may be.
pub(crate) struct MetaStore<'a> {
    pub(crate) opener: &'a Opener,
    /// `--meta-dir`. Without any, the copies are on the drives.
    pub(crate) named: &'a [PathBuf],
    /// The node's drives that are present.
    pub(crate) present: &'a [Layout],
}

impl MetaStore<'_> {
    /// Opens the store over all copies that are present. Fails with [`MetadataLost`] if none of
    /// them is current.
    pub(crate) fn open(&self) -> Result<Arc<MirroredKv>> {
        let drives = self.without_superseded();
        let copies: Vec<PathBuf> = match self.named {
            [] => {
                let all = on_drives(&drives, |layout| Ok(layout.meta().try_exists()?));
                let with = all.iter().filter(|(_, has_copy)| *has_copy);
                with.map(|(layout, _)| layout.meta()).collect()
            }
            named => named.to_vec(),
        };
        if copies.is_empty() {
            bail!(MetadataLost("none of its drives holds one".to_owned()));
        }
        let opened = self.opener.metadata(copies.clone(), witness_dirs(&drives), false);
        let (kv, report) = opened.map_err(|error| match error {
            // Not `MetadataLost`: the copies may be intact, and a rejoin would delete them.
            Error::CurrentCopyMissing { .. } if are_full(&copies) => anyhow!(
                "the metadata store can't be opened: every drive that holds it is full, such as that of {}\n  fix: free some space there, and start again",
                copies[0].display()
            ),
            error => explain(error),
        })?;
        for copy in report.copies.iter().filter(|copy| !copy.state.is_live()) {
            tracing::warn!(place = %copy.location, state = ?copy.state, "a metadata copy is not current");
        }
        Ok(kv)
    }

    /// Creates an empty store, in the named directories or on the first `n_copies` drives. Any earlier store is deleted,
    /// and so are its copies on drives that return later.
    ///
    /// # Durability
    /// After a crash the earlier store is either untouched, or never opened again.
    pub(crate) fn create(&self, n_copies: usize) -> Result<Arc<MirroredKv>> {
        self.supersede()?;
        let drives = self.without_superseded();
        for layout in &drives {
            clear_metadata(layout)?;
        }
        let copies: Vec<PathBuf> = match self.named {
            [] => drives.iter().take(n_copies).map(Layout::meta).collect(),
            named => named.to_vec(),
        };
        for dir in &copies {
            make_dir(dir)?;
            clear_copy(dir)?;
        }
        let created = self.opener.metadata(copies, witness_dirs(&drives), true);
        Ok(created.context("can't create the metadata store")?.0)
    }

    /// Directories for the vote guard in each `--meta-dir` that exists.
    pub(crate) fn named_guard_dirs(&self) -> Vec<PathBuf> {
        let calls = self.named.iter().cloned().map(|dir| {
            DriveCall::start(dir.clone(), move || {
                let guard = dir.join(GUARD);
                (dir.is_dir() && make_dir(&guard).is_ok()).then_some(guard)
            })
        });
        wait_for_drives(calls).into_iter().flatten().flatten().collect()
    }

    /// Directories for the vote guard on the drives: those that have one, then others from the end of the list, where the drives
    /// without a copy are.
    pub(crate) fn guard_dirs(&self, wanted: usize) -> Vec<PathBuf> {
        let has_guard = |layout: &Layout| Ok(layout.guard().try_exists()?);
        let all = on_drives(&self.without_superseded(), has_guard).into_iter();
        let (with, without): (Vec<_>, Vec<_>) = all.partition(|(_, has_guard)| *has_guard);
        let mut dirs: Vec<PathBuf> = with.iter().map(|(layout, _)| layout.guard()).collect();
        let missing = wanted.saturating_sub(dirs.len());
        let made = without
            .into_iter()
            .rev()
            .flat_map(|(layout, _)| on_drives(&[layout], |layout| Ok(make_dir(&layout.guard())?)));
        dirs.extend(made.take(missing).map(|(layout, ())| layout.guard()));
        dirs
    }

    /// Records on the drives that every store found here is superseded.
    fn supersede(&self) -> Result<()> {
        let mut sets = self.superseded();
        sets.extend(self.present.iter().flat_map(sets_on));
        sets.extend(self.named.iter().filter_map(|dir| mirror_set_in(dir)));
        if sets.is_empty() {
            return Ok(());
        }
        let content = serde_json::to_vec(&Superseded { version: 1, sets })?;
        let drives = self.present.iter();
        let written = drives.map(|layout| write_superseded(&layout.node(), &content));
        // One is enough: a drive that fails here would not stop the others from serving.
        let written = written.reduce(|a, b| a.or(b)).context("no drive is present")?;
        written.context("no drive is writable")
    }

    fn superseded(&self) -> BTreeSet<String> {
        let read = |layout: &Layout| {
            let content = fs::read(layout.node().join(SUPERSEDED)).ok()?;
            serde_json::from_slice::<Superseded>(&content).ok()
        };
        let files = on_drives(self.present, move |layout| Ok(read(layout)));
        let files = files.into_iter().filter_map(|(_, file)| file);
        files.flat_map(|file| file.sets).collect()
    }

    /// Deletes what is left of superseded stores, and returns the drives that are free of it.
    fn without_superseded(&self) -> Vec<Layout> {
        let superseded = self.superseded();
        if superseded.is_empty() {
            return self.present.to_vec();
        }
        let named = self.named.iter().cloned().map(|dir| {
            let superseded = superseded.clone();
            DriveCall::start(dir.clone(), move || {
                if mirror_set_in(&dir).is_some_and(|set| superseded.contains(&set))
                    && let Err(error) = clear_copy(&dir)
                {
                    tracing::warn!(%error, "could not delete superseded metadata");
                }
            })
        });
        // A directory that hangs is reported when it is opened.
        drop(wait_for_drives(named));
        let clean = on_drives(self.present, move |layout| {
            if sets_on(layout).any(|set| superseded.contains(&set)) {
                clear_metadata(layout).context("could not delete superseded metadata")
            } else {
                Ok(())
            }
        });
        clean.into_iter().map(|(layout, ())| layout).collect()
    }
}

fn mirror_set_in(dir: &Path) -> Option<String> {
    RocksKv::witness_location(dir.to_owned()).witnessed_set()
}

/// The metadata stores that a drive's witness files name.
pub(super) fn sets_on(layout: &Layout) -> impl Iterator<Item = String> + use<> {
    let dirs = [layout.meta(), layout.witness()];
    dirs.into_iter().filter_map(|dir| mirror_set_in(&dir))
}

/// Deletes a metadata copy, and before it the vote guard that a `--meta-dir` has.
fn clear_copy(dir: &Path) -> Result<()> {
    if dir.join(GUARD).exists() {
        fs::remove_dir_all(dir.join(GUARD))?;
    }
    Ok(RocksKv::clear_copy(dir)?)
}

/// Deletes a drive's vote guard, metadata copy and witness. The witness files go last, because they say whose the rest is.
pub(crate) fn clear_metadata(layout: &Layout) -> Result<()> {
    let remove = |dir: PathBuf| match fs::remove_dir_all(&dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| File::open(layout.home())?.sync_all())
            .with_context(|| format!("can't delete {}", dir.display())),
    };
    remove(layout.guard())?;
    if layout.meta().exists() {
        RocksKv::clear_copy(&layout.meta())?;
    }
    remove(layout.meta())?;
    remove(layout.witness())
}

/// Whether the file systems of all these directories are known to be full. Blocks.
fn are_full(dirs: &[PathBuf]) -> bool {
    let calls = dirs.iter().cloned().map(|dir| {
        DriveCall::start(dir.clone(), move || {
            let space = rustix::fs::statvfs(&dir);
            space.is_ok_and(|space| space.f_bavail.saturating_mul(space.f_frsize) < FREE_BYTES_MIN)
        })
    });
    wait_for_drives(calls).into_iter().all(|is_full| is_full.unwrap_or(false))
}

/// Every drive that can keeps a witness file.
fn witness_dirs(drives: &[Layout]) -> Vec<PathBuf> {
    let dirs = on_drives(drives, |layout| {
        let dir = layout.witness();
        Ok((dir.is_dir() || make_dir(&dir).is_ok()).then_some(dir))
    });
    dirs.into_iter().filter_map(|(_, dir)| dir).collect()
}

fn write_superseded(dir: &Path, content: &[u8]) -> io::Result<()> {
    make_dir(dir)?;
    replace_file(&dir.join(SUPERSEDED), content, DEFAULT_MODE)
}

/// Adds what an operator can do about it.
fn explain(error: Error) -> anyhow::Error {
    let remedy = match error {
        Error::CurrentCopyMissing { .. } | Error::NotFormatted { .. } => {
            return MetadataLost(error.to_string()).into();
        }
        Error::ForeignCopy { .. } => {
            "\n  fix: these drives belong to different nodes or stores; return each to its machine. To take over a dead \
             node's drive, start without it and run `lakeport admin drive attach`"
        }
        Error::InUse { .. } => "\n  fix: stop the server that is using these drives",
        _ => "",
    };
    anyhow!("the metadata store can't be opened: {error}{remedy}")
}
