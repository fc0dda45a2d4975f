//! Remembers, outside the drives, which paths held a store: so that unmounted drives at a restart
//! never become a new, empty one.
//!
//! An unmounted drive looks like an empty folder. Where folders are allowed as drives nothing on
//! the spot tells the two apart, so the node keeps a small file in its state directory
//! (`$LAKEPORT_STATE_DIR`, `$XDG_STATE_HOME/lakeport`, `~/.local/state/lakeport`, or
//! `/var/lib/lakeport` for root): one line for each path, with the cluster that was bootstrapped there.

use lakeport_env::{DEFAULT_MODE, replace_file};
use lakeport_types::ClusterId;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "founded.json";

pub(crate) struct BootstrapRecord {
    file: PathBuf,
}

/// The state directory of this user; `None` if there is none.
pub(crate) fn state_dir() -> Option<PathBuf> {
    let named = std::env::var_os("LAKEPORT_STATE_DIR").map(PathBuf::from);
    let xdg = || std::env::var_os("XDG_STATE_HOME").map(|d| PathBuf::from(d).join("lakeport"));
    let root = || rustix::process::geteuid().is_root().then(|| "/var/lib/lakeport".into());
    let home = || std::env::var_os("HOME").map(|d| PathBuf::from(d).join(".local/state/lakeport"));
    named.or_else(xdg).or_else(root).or_else(home)
}

impl BootstrapRecord {
    /// In the state directory.
    pub(crate) fn of_this_user() -> Option<Self> {
        state_dir().map(|dir| Self::in_dir(&dir))
    }

    pub(crate) fn in_dir(dir: &Path) -> Self {
        Self { file: dir.join(FILE) }
    }

    fn read(&self) -> io::Result<BTreeMap<PathBuf, ClusterId>> {
        let known = match std::fs::read(&self.file) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(io::Error::other),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            Err(e) => Err(e),
        };
        known.map_err(|error| {
            let message = format!(
                "can't read {}: {error}\n  fix: set LAKEPORT_STATE_DIR to a directory that this user can write to",
                self.file.display()
            );
            io::Error::new(error.kind(), message)
        })
    }

    /// The first of these paths that held a store, and which.
    pub(crate) fn find(&self, paths: &[PathBuf]) -> io::Result<Option<(PathBuf, ClusterId)>> {
        let known = self.read()?;
        let absolute = paths.iter().map(std::path::absolute);
        for path in absolute {
            let path = path?;
            if let Some(cluster) = known.get(&path) {
                return Ok(Some((path, *cluster)));
            }
        }
        Ok(None)
    }

    /// Forgets that these paths held a store: it is gone for good. Durable when it returns.
    pub(crate) fn forget(&self, paths: &[PathBuf]) -> io::Result<()> {
        let mut known = self.read()?;
        for path in paths {
            known.remove(&std::path::absolute(path)?);
        }
        self.write(&known)
    }

    /// Remembers that these paths hold `cluster`. Durable when it returns.
    pub(crate) fn remember(&self, paths: &[PathBuf], cluster: ClusterId) -> io::Result<()> {
        let mut known = self.read()?;
        for path in paths {
            known.insert(std::path::absolute(path)?, cluster);
        }
        if known == self.read()? {
            return Ok(());
        }
        self.write(&known)
    }

    fn write(&self, known: &BTreeMap<PathBuf, ClusterId>) -> io::Result<()> {
        let dir = self.file.parent().unwrap_or(Path::new("/"));
        std::fs::create_dir_all(dir)?;
        replace_file(&self.file, &serde_json::to_vec_pretty(known)?, DEFAULT_MODE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remembers_absolute_paths() {
        let dir = tempfile::tempdir().unwrap();
        let bootstrapped = BootstrapRecord::in_dir(&dir.path().join("state"));
        let paths = [PathBuf::from("/data/d1"), PathBuf::from("/data/d2")];
        assert_eq!(bootstrapped.find(&paths).unwrap(), None);
        let cluster = ClusterId(uuid::Uuid::from_u128(7));
        bootstrapped.remember(&paths, cluster).unwrap();
        let found = bootstrapped.find(&[PathBuf::from("/data/d9"), paths[1].clone()]).unwrap();
        assert_eq!(found, Some((paths[1].clone(), cluster)));
        assert_eq!(bootstrapped.find(&[PathBuf::from("/data/d3")]).unwrap(), None);
        bootstrapped.forget(&paths[..1]).unwrap();
        assert_eq!(bootstrapped.find(&paths[..1]).unwrap(), None);
        assert!(bootstrapped.find(&paths).unwrap().is_some());
    }

    #[test]
    fn the_file_of_version_1_is_read_for_ever() {
        let golden = include_str!("../tests/data/v1/founded.json");
        let dir = tempfile::tempdir().unwrap();
        let bootstrapped = BootstrapRecord::in_dir(dir.path());
        std::fs::write(dir.path().join(FILE), golden).unwrap();
        let old = [PathBuf::from("/old")];
        let cluster = ClusterId(uuid::Uuid::from_u128(2));
        assert_eq!(bootstrapped.find(&old).unwrap(), Some((old[0].clone(), cluster)));
        // Written again it is the same.
        bootstrapped.forget(&old).unwrap();
        bootstrapped.remember(&old, cluster).unwrap();
        let written = std::fs::read_to_string(dir.path().join(FILE)).unwrap();
        assert_eq!(written, golden);
    }
}
