//! What says that a bootstrap has begun and not ended: a file on every drive of the new store.
//!
//! `DRIVE/lakeport/founding.json` is the first thing written to each drive and the last thing
//! removed; nothing is served before it is gone from all of them. So drives that *all* carry it
//! hold nothing that anybody was told is stored, and the next start bootstraps again over them, by
//! itself. A drive without it ended its bootstrap: then the files left on others are removed, and
//! nothing is formatted. Both hold for a process that is killed at any point. See
//! `docs/internals/formats/bootstrap-marker.md`.

use crate::layout::{Layout, belongs_to_mount, make_dir};
use anyhow::{Context, Result, bail};
use lakeport_env::{DEFAULT_MODE, replace_file};
use lakeport_types::ClusterId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const FILE: &str = "founding.json";
/// What [`replace_file`] leaves of it after a crash.
pub(crate) const FRESH: &str = "founding.json.new";

const VERSION: u32 = 1;

/// A bootstrap, as each of its drives names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bootstrap {
    version: u32,
    /// The store that was about to be.
    pub(crate) cluster: ClusterId,
    /// All of its drives.
    drives: BTreeSet<PathBuf>,
    /// Directories of its metadata, where these are not on the drives. They were empty.
    meta_dirs: BTreeSet<PathBuf>,
    /// The store exists, and these drives were to join it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) joins: bool,
}

impl Bootstrap {
    pub(crate) fn new(cluster: ClusterId, drives: &[PathBuf], meta: &[PathBuf]) -> Result<Self> {
        let all = |paths: &[PathBuf]| -> io::Result<BTreeSet<PathBuf>> {
            paths.iter().map(std::path::absolute).collect()
        };
        Ok(Self {
            version: VERSION,
            cluster,
            drives: all(drives)?,
            meta_dirs: all(meta)?,
            joins: false,
        })
    }

    /// What a drive says; `None` when it names no bootstrap, or one that was cut off while it was
    /// being written.
    pub(crate) fn read(layout: &Layout) -> Result<Option<Self>> {
        let file = layout.home().join(FILE);
        match fs::read(&file) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e).with_context(|| file.display().to_string()),
            Ok(bytes) => {
                let read: Self = serde_json::from_slice(&bytes)
                    .with_context(|| format!("{} is damaged", file.display()))?;
                if read.version != VERSION {
                    bail!(
                        "{} has format version {}; this binary supports version {VERSION}",
                        file.display(),
                        read.version
                    );
                }
                Ok(Some(read))
            }
        }
    }

    /// Whether this bootstrap was over the same drives and metadata directories as `other`.
    pub(crate) fn check_same_places(&self, other: &Self) -> Result<()> {
        if self.drives == other.drives && self.meta_dirs == other.meta_dirs {
            return Ok(());
        }
        let list: Vec<String> = self.drives.iter().map(|d| d.display().to_string()).collect();
        bail!(
            "an interrupted bootstrap used a different set of drives: {}\n  fix: start with those drives, \
             or empty them if they never held data",
            list.join(", ")
        )
    }

    /// Marks every drive, and clears away what an earlier attempt of the same bootstrap left.
    /// Durable when it returns.
    pub(crate) fn begin(&self, layouts: &[Layout], meta_dirs: &[PathBuf]) -> Result<()> {
        for layout in layouts {
            let home = layout.home();
            make_dir(&home)?;
            self.write(&home).with_context(|| format!("{} can't be written", home.display()))?;
        }
        for layout in layouts {
            clear(&layout.home(), |name| name == FILE)?;
        }
        for dir in meta_dirs.iter().filter(|dir| dir.exists()) {
            clear(dir, belongs_to_mount)?;
        }
        Ok(())
    }

    fn write(&self, home: &Path) -> io::Result<()> {
        let content = serde_json::to_vec_pretty(self)?;
        replace_file(&home.join(FILE), &content, DEFAULT_MODE)
    }

    /// Ends it on every drive. Durable when it returns.
    pub(crate) fn end(layouts: &[Layout]) -> Result<()> {
        for layout in layouts {
            let home = layout.home();
            let ended = || -> io::Result<()> {
                match fs::remove_file(home.join(FILE)) {
                    Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
                    removed => removed?,
                }
                File::open(&home)?.sync_all()
            };
            ended().with_context(|| format!("{} can't be written", home.display()))?;
        }
        Ok(())
    }
}

/// Removes everything in a directory but what is to be kept.
pub(crate) fn clear(dir: &Path, keep: impl Fn(&str) -> bool) -> Result<()> {
    let cleared = || -> io::Result<()> {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(&keep) {
                continue;
            }
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?
            } else {
                fs::remove_file(entry.path())?
            }
        }
        File::open(dir)?.sync_all()
    };
    cleared().with_context(|| format!("{} can't be cleared", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::super::layout::Occupancy;
    use super::*;

    #[test]
    fn a_drive_is_begun_from_the_first_byte_to_the_last() {
        let home = tempfile::tempdir().unwrap();
        let mounts: Vec<PathBuf> = (1..=2).map(|n| home.path().join(format!("d{n}"))).collect();
        let layouts: Vec<Layout> = mounts.iter().map(Layout::new).collect();
        let bootstrap = Bootstrap::new(ClusterId(uuid::Uuid::from_u128(1)), &mounts, &[]).unwrap();
        // Killed before and while the file was written.
        fs::create_dir_all(layouts[0].home()).unwrap();
        assert_eq!(layouts[0].occupancy().unwrap(), Occupancy::Empty);
        fs::write(layouts[0].home().join(FRESH), "{").unwrap();
        assert_eq!(layouts[0].occupancy().unwrap(), Occupancy::Empty);

        bootstrap.begin(&layouts, &[]).unwrap();
        fs::create_dir_all(layouts[0].data()).unwrap();
        assert_eq!(layouts[0].occupancy().unwrap(), Occupancy::Begun);
        assert_eq!(Bootstrap::read(&layouts[1]).unwrap(), Some(bootstrap.clone()));
        // Again: what was begun is gone.
        bootstrap.begin(&layouts, &[]).unwrap();
        assert!(!layouts[0].data().exists());
        fs::create_dir_all(layouts[0].data()).unwrap();
        Bootstrap::end(&layouts).unwrap();
        assert_eq!(layouts[0].occupancy().unwrap(), Occupancy::Ours);
        Bootstrap::end(&layouts).unwrap();

        let others = Bootstrap::new(bootstrap.cluster, &mounts[..1], &[]).unwrap();
        assert!(bootstrap.check_same_places(&others).is_err());
    }

    // A replacement that was cut off while it formatted left a drive that was neither empty nor one.
    #[test]
    fn a_drive_that_was_not_finished_is_made_again() {
        let home = tempfile::tempdir().unwrap();
        let layout = Layout::new(home.path());
        let occupancy = || layout.occupancy().unwrap();
        layout.begin_making().unwrap();
        fs::create_dir_all(layout.data()).unwrap();
        assert_eq!(occupancy(), Occupancy::Unfinished);
        layout.begin_making().unwrap();
        assert!(!layout.data().exists());
        fs::create_dir_all(layout.data()).unwrap();
        layout.end_making().unwrap();
        assert_eq!(occupancy(), Occupancy::Ours);
    }

    #[test]
    fn the_file_of_version_1_is_read_for_ever() {
        let golden = include_str!("../tests/data/v1/founding.json");
        let paths = |names: &[&str]| names.iter().map(PathBuf::from).collect::<Vec<_>>();
        let cluster = ClusterId(uuid::Uuid::from_u128(1));
        let drives = paths(&["/data/d2", "/data/d1"]);
        let meta = paths(&["/fast/meta"]);
        let bootstrap = Bootstrap::new(cluster, &drives, &meta).unwrap();
        assert_eq!(serde_json::to_string_pretty(&bootstrap).unwrap(), golden);

        let home = tempfile::tempdir().unwrap();
        let layout = Layout::new(home.path());
        fs::create_dir_all(layout.home()).unwrap();
        fs::write(layout.home().join(FILE), golden).unwrap();
        assert_eq!(Bootstrap::read(&layout).unwrap(), Some(bootstrap));
        let later = golden.replace("\"version\": 1", "\"version\": 2");
        fs::write(layout.home().join(FILE), later).unwrap();
        assert!(Bootstrap::read(&layout).is_err());
    }
}
