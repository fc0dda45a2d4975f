//! Where things lie on a drive: one folder, `lakeport`, in the directory given.
//!
//! ```text
//! DRIVE/lakeport/data/   superblock and segments (crate drive)
//! DRIVE/lakeport/map/    extent map, rebuilt from the segments when it is lost
//! DRIVE/lakeport/meta/   a copy of the node's metadata store, on some drives
//! DRIVE/lakeport/guard/  vote guard (crate cluster), on some drives
//! DRIVE/lakeport/witness/ the newest generation of those copies (crate kv)
//! DRIVE/lakeport/node/   the sealing key of the store's secrets, on every drive
//! DRIVE/lakeport/local-copies/  disposable copies of shared files (crate object)
//! DRIVE/lakeport/founding.json  there until the bootstrap has ended
//! DRIVE/lakeport/unfinished     there while one drive is being made for a store that exists
//! ```

use crate::bootstrap;
use lakeport_env::{DriveCall, wait_for_drives};
use std::io::Read;
use std::path::{Path, PathBuf};

/// Marks a drive that is being made. Nothing on it counts.
const UNFINISHED: &str = "unfinished";

#[derive(Clone, Debug)]
pub(crate) struct Layout {
    /// As the operator named it.
    pub(crate) mount: PathBuf,
}

impl Layout {
    pub(crate) fn new(mount: impl Into<PathBuf>) -> Self {
        Self { mount: mount.into() }
    }

    /// The folder that holds the others.
    pub(crate) fn home(&self) -> PathBuf {
        self.mount.join("lakeport")
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.home().join("data")
    }

    pub(crate) fn map(&self) -> PathBuf {
        self.home().join("map")
    }

    pub(crate) fn meta(&self) -> PathBuf {
        self.home().join("meta")
    }

    pub(crate) fn guard(&self) -> PathBuf {
        self.home().join("guard")
    }

    pub(crate) fn witness(&self) -> PathBuf {
        self.home().join("witness")
    }

    pub(crate) fn local_copies(&self) -> PathBuf {
        self.home().join("local-copies")
    }

    pub(crate) fn node(&self) -> PathBuf {
        self.home().join("node")
    }

    /// Marks the drive as being made, and clears away what an earlier attempt left. Durable when it
    /// returns.
    pub(crate) fn begin_making(&self) -> anyhow::Result<()> {
        let home = self.home();
        make_dir(&home)?;
        std::fs::File::create(home.join(UNFINISHED))?.sync_all()?;
        bootstrap::clear(&home, |name| name == UNFINISHED)
    }

    /// From now on what is on the drive counts. Durable when it returns.
    pub(crate) fn end_making(&self) -> anyhow::Result<()> {
        let home = self.home();
        std::fs::remove_file(home.join(UNFINISHED))?;
        Ok(std::fs::File::open(&home)?.sync_all()?)
    }

    fn occupancy_of_home(&self) -> std::io::Result<Occupancy> {
        let mut occupancy = Occupancy::Empty;
        for entry in std::fs::read_dir(self.home())? {
            match entry?.file_name().to_str() {
                Some(bootstrap::FILE) => return Ok(Occupancy::Begun),
                Some(UNFINISHED) => return Ok(Occupancy::Unfinished),
                // Cut off before it counted.
                Some(bootstrap::FRESH) => {}
                _ => occupancy = Occupancy::Ours,
            }
        }
        Ok(occupancy)
    }

    /// Blocks if the drive hangs, so that it is found out once and not by each step of a start. Reads the small files that
    /// a start needs, and flushes a change of no consequence: a frozen file system and a warm cache still serve reads.
    /// Errors are left to those steps, since a drive that is full or read-only is still of use.
    pub(crate) fn probe(&self) {
        let dirs = [self.node(), self.witness(), self.guard()];
        let entries = dirs.iter().flat_map(std::fs::read_dir).flatten().flatten();
        for entry in entries {
            let _ = std::fs::File::open(entry.path()).and_then(|mut file| file.read(&mut [0]));
        }
        let _ = std::fs::File::open(self.home()).and_then(|home| {
            home.set_modified(home.metadata()?.modified()?)?;
            home.sync_all()
        });
    }

    /// Whether MinIO has used this directory.
    pub(crate) fn has_minio_data(&self) -> bool {
        self.mount.join(".minio.sys").exists()
    }

    /// What is in the directory already.
    pub(crate) fn occupancy(&self) -> std::io::Result<Occupancy> {
        match std::fs::read_dir(&self.mount) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(Occupancy::Missing),
            Err(e) => Err(e),
            Ok(entries) => {
                let mut occupancy = Occupancy::Empty;
                for entry in entries {
                    let name = entry?.file_name();
                    match name.to_str() {
                        Some("lakeport") => match self.occupancy_of_home()? {
                            Occupancy::Empty => {}
                            ours => return Ok(ours),
                        },
                        Some(name) if belongs_to_mount(name) => {}
                        _ => occupancy = Occupancy::Foreign,
                    }
                }
                Ok(occupancy)
            }
        }
    }
}

/// Whether an empty file system may have an entry of this name: one from mkfs, or from a tool that marks a mount point.
pub(crate) fn belongs_to_mount(name: &str) -> bool {
    name == "lost+found" || name.starts_with('.')
}

/// What a drive's directory holds before it is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occupancy {
    /// There is no such directory.
    Missing,
    /// Nothing.
    Empty,
    /// A bootstrap that has not ended: nothing on it was ever told to be stored.
    Begun,
    /// A drive that was being made for a store that exists, and was not finished: as good as empty.
    Unfinished,
    /// A folder of ours; whether it is whole is for the drive to say.
    Ours,
    /// Files of others.
    Foreign,
}

/// Does blocking work on all drives in parallel. Those where it fails or hangs are logged and left out. Blocks.
pub(crate) fn on_drives<T: Send + 'static>(
    layouts: &[Layout],
    work: impl Fn(&Layout) -> anyhow::Result<T> + Clone + Send + 'static,
) -> Vec<(Layout, T)> {
    let calls = layouts.iter().cloned().map(|layout| {
        let work = work.clone();
        DriveCall::start(layout.mount.clone(), move || work(&layout))
    });
    let mut done = Vec::new();
    for (layout, result) in layouts.iter().zip(wait_for_drives(calls)) {
        match result.unwrap_or_else(|error| Err(error.into())) {
            Ok(value) => done.push((layout.clone(), value)),
            Err(error) => {
                let drive = layout.mount.display();
                let error = format!("{error:#}");
                tracing::warn!(%drive, error, "skipping a drive");
            }
        }
    }
    done
}

/// Makes a directory and all above it, and flushes its name. The error names the directory.
pub(crate) fn make_dir(path: &Path) -> std::io::Result<()> {
    let path = std::path::absolute(path)?;
    let made = std::fs::create_dir_all(&path).and_then(|()| match path.parent() {
        Some(parent) => std::fs::File::open(parent)?.sync_all(),
        None => Ok(()),
    });
    made.map_err(|error| {
        let fix = match error.kind() {
            std::io::ErrorKind::PermissionDenied | std::io::ErrorKind::ReadOnlyFilesystem => {
                "\n  fix: make it writable for the user that runs the server, or choose another path"
            }
            _ => "",
        };
        let message = format!("can't create {}: {error}{fix}", path.display());
        std::io::Error::new(error.kind(), message)
    })
}
