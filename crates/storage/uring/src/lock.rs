use crate::Error;
use rustix::fs::{FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::Path;
use std::sync::Arc;

const LOCK_FILE: &str = ".lock";

/// Longest text read from a lock file: more than a process id has digits.
const MAX_PID_BYTES: u64 = 16;

/// The right to open a drive: an exclusive `flock` on `.lock` in its directory.
///
/// Held until the last clone is dropped. An open drive keeps a clone in each of its threads, so
/// that the lock outlives every operation the kernel still works on. The system drops the lock of a
/// process that dies; the file stays and means nothing by itself.
#[derive(Clone, Debug)]
pub struct DriveLock {
    _file: Arc<File>,
}

impl DriveLock {
    /// Takes the lock of a drive's directory, or fails at once.
    pub fn acquire(dir: &Path) -> Result<Self, Error> {
        let failed = |source: io::Error| Error::Directory { path: dir.to_owned(), source };
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let fd = rustix::fs::open(dir.join(LOCK_FILE), flags, Mode::from_raw_mode(0o600))
            .map_err(|errno| failed(errno.into()))?;
        let mut file = File::from(fd);
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => {
                return Err(Error::InUse { path: dir.to_owned(), holder_pid: read_pid(&mut file) });
            }
            Err(errno) => return Err(failed(errno.into())),
        }
        // Only a hint for the operator, so a full drive must not be refused for it.
        if let Err(error) = write_pid(&mut file) {
            tracing::debug!(dir = %dir.display(), %error, "can't write the process id to the lock file");
        }
        Ok(Self { _file: Arc::new(file) })
    }
}

fn read_pid(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.take(MAX_PID_BYTES).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

fn write_pid(file: &mut File) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    writeln!(file, "{}", std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_holder_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let held = DriveLock::acquire(dir.path()).unwrap();
        let clone = held.clone();
        drop(held);
        let refused = DriveLock::acquire(dir.path()).unwrap_err();
        let ours = std::process::id();
        assert!(
            matches!(refused, Error::InUse { holder_pid: Some(pid), .. } if pid == ours),
            "{refused}"
        );
        drop(clone);
        DriveLock::acquire(dir.path()).unwrap();
    }

    #[test]
    fn a_stale_file_is_no_lock() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(LOCK_FILE), "not a number of a process").unwrap();
        let _held = DriveLock::acquire(dir.path()).unwrap();
        let text = std::fs::read_to_string(dir.path().join(LOCK_FILE)).unwrap();
        assert_eq!(text.trim(), std::process::id().to_string());
    }
}
