use crate::NoUring;
use lakeport_types::{ErrorClass, HasClass};
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("can't use the drive directory {}: {source}", path.display())]
    Directory { path: PathBuf, source: io::Error },
    #[error("{} is not a directory", path.display())]
    NotADirectory { path: PathBuf },
    /// Another process, or another part of this one, holds the drive.
    #[error("the drive {} is in use{}", path.display(), by_process(*holder_pid))]
    InUse {
        path: PathBuf,
        /// The holder as it wrote itself into the lock file.
        holder_pid: Option<u32>,
    },
    /// io_uring was demanded and can't be had.
    #[error("E-DRIVE-001: io_uring can't be used: {reason}")]
    NoUring { reason: NoUring },
    #[error("can't start the drive's I/O threads: {source}")]
    Threads { source: io::Error },
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::Directory { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                ErrorClass::NotFound
            }
            Self::NotADirectory { .. } => ErrorClass::InvalidInput,
            Self::Directory { .. }
            | Self::InUse { .. }
            | Self::NoUring { .. }
            | Self::Threads { .. } => ErrorClass::Unavailable,
        }
    }
}

fn by_process(pid: Option<u32>) -> String {
    pid.map(|pid| format!(" by process {pid}")).unwrap_or_default()
}
