use crate::directory_drive::Prepared;
use crate::io_metrics::set_backend;
use crate::{DirectIo, DriveLock, Error, NoUring, ThreadIo, UringIo};
use lakeport_env::DriveIo;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Choice {
    /// io_uring where it works and pays, else threads.
    #[default]
    Auto,
    /// io_uring, or an error.
    Uring,
    Threads,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// One ring and one thread.
    Uring,
    /// A pool of threads.
    Threads,
}

impl Backend {
    /// As in logs, metrics and [`DriveIo::backend`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Uring => "io_uring",
            Self::Threads => "threads",
        }
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The drive's name in metrics and logs.
    pub label: String,
    /// Whether to go past the page cache.
    pub direct: DirectIo,
    /// A lock that already covers the directory, such as that of the folder above; without one the
    /// directory itself is locked.
    pub lock: Option<DriveLock>,
}

pub struct Opened {
    pub io: Arc<dyn DriveIo>,
    pub backend: Backend,
    /// Whether bulk data goes past the page cache.
    pub direct: bool,
    /// Why `Auto` took threads, in the operator's words.
    pub why_not_uring: Option<String>,
}

/// Opens the drive in a directory under its path as the label. Blocks for some milliseconds.
pub fn open_drive_io(dir: &Path, choice: Choice) -> Result<Opened, Error> {
    let settings = Settings { label: dir.display().to_string(), ..Settings::default() };
    open_drive_io_with(dir, choice, settings)
}

/// Opens the drive in a directory: locks it, removes what an interrupted create left, finds out
/// whether direct I/O and io_uring work, and says in log and metric which way is taken.
///
/// Dropping the drive waits up to some seconds for operations under way; the lock is free when they
/// have ended.
pub fn open_drive_io_with(dir: &Path, choice: Choice, settings: Settings) -> Result<Opened, Error> {
    let prepared = Prepared::new(dir, settings)?;
    let label = prepared.label().to_owned();
    let direct = prepared.is_direct();
    let (backend, io, reason) = start(choice, prepared)?;
    set_backend(&label, backend.as_str());
    let why_not_uring = reason.map(|reason| reason.to_string());
    match &why_not_uring {
        None => tracing::debug!(drive = label, backend = %backend, direct, "drive I/O opened"),
        Some(why) => tracing::warn!(
            drive = label, backend = %backend, direct, why, code = "E-DRIVE-001",
            "drive I/O opened without io_uring"
        ),
    }
    Ok(Opened { io, backend, direct, why_not_uring })
}

type Started = (Backend, Arc<dyn DriveIo>, Option<NoUring>);

fn start(choice: Choice, prepared: Prepared) -> Result<Started, Error> {
    let reason = match choice {
        Choice::Threads => None,
        Choice::Auto if !prepared.is_direct() => Some(NoUring::NotDirect),
        Choice::Auto | Choice::Uring => match UringIo::start(prepared) {
            Ok(io) => return Ok((Backend::Uring, Arc::new(io), None)),
            Err((_, reason)) if choice == Choice::Uring => return Err(Error::NoUring { reason }),
            Err((prepared, reason)) => {
                return Ok((Backend::Threads, Arc::new(ThreadIo::start(*prepared)?), Some(reason)));
            }
        },
    };
    Ok((Backend::Threads, Arc::new(ThreadIo::start(prepared)?), reason))
}
