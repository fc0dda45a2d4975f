//! The plain system calls on a drive's directory, all relative to one open descriptor, so that
//! nothing moves underneath when a file system is unmounted or replaced.

use crate::file_name::FileName;
use crate::sync_health::SyncHealth;
use lakeport_env::{ALIGN, AlignedBuf, Space};
use parking_lot::Mutex;
use rustix::fs::{
    AtFlags, CWD, Dir, FallocateFlags, FileType, Mode, OFlags, fallocate, fstatvfs, fsync, openat,
    renameat, statat, unlinkat,
};
use rustix::io::{Errno, retry_on_intr};
use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;

const NEW_PREFIX: &str = ".new-";
/// The file that is being created, and the one that direct I/O is tried with. The names are fixed so
/// that an open can remove what a crash left without reading the directory.
const NEW_FILE: &str = ".new-file";
const PROBE_FILE: &str = ".new-direct-io-probe";

/// Files belong to the server alone.
const FILE_MODE: Mode = Mode::RUSR.union(Mode::WUSR);

/// Whether bulk data goes past the page cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DirectIo {
    /// Where the file system allows it with 4 KiB alignment.
    #[default]
    WherePossible,
    /// Through the page cache.
    Never,
}

/// An open directory of files with checked names.
pub(crate) struct Directory {
    fd: OwnedFd,
    direct: bool,
    health: Arc<SyncHealth>,
    /// Held from the check that a name is free until [`NEW_FILE`] has taken it.
    creating: Mutex<()>,
}

impl Directory {
    /// Opens a directory, removes what unfinished creates left and finds out whether direct I/O
    /// works. The caller holds the drive's lock.
    pub(crate) fn open(path: &Path, direct: DirectIo, health: Arc<SyncHealth>) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = openat(CWD, path, flags, Mode::empty())?;
        let mut directory = Self { fd, direct: false, health, creating: Mutex::new(()) };
        directory.discard(NEW_FILE);
        directory.discard(PROBE_FILE);
        directory.direct = direct == DirectIo::WherePossible && directory.allows_direct()?;
        Ok(directory)
    }

    pub(crate) fn is_direct(&self) -> bool {
        self.direct
    }

    /// Creates a preallocated file that reads as zeroes.
    ///
    /// The file is made under another name and takes its own as the last step, so that a name
    /// always stands for the whole length, also after a crash.
    ///
    /// # Errors
    /// `AlreadyExists`; `StorageFull`, and then no file is left; `InvalidInput` for a length that
    /// isn't a multiple of 4 KiB; `Unsupported` where the file system can't preallocate.
    ///
    /// # Durability
    /// Name and length are durable when it returns. Outcome unknown when a flush failed.
    pub(crate) fn create(&self, name: &FileName, len: u64) -> io::Result<OwnedFd> {
        if !len.is_multiple_of(ALIGN as u64) || i64::try_from(len).is_err() {
            return Err(invalid("a file's length is a multiple of 4 KiB"));
        }
        self.health.check()?;
        let _creating = self.creating.lock();
        match statat(&self.fd, name.as_str(), AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) => return Err(io::ErrorKind::AlreadyExists.into()),
            Err(Errno::NOENT) => {}
            Err(errno) => return Err(errno.into()),
        }
        // Asked first, because fallocate takes all there is before it finds that it isn't enough,
        // and whoever else writes to this file system would see a full one meanwhile.
        // Some file systems don't tell (a total of zero).
        let space = self.space()?;
        if space.total > 0 && len > space.free {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let created = self.create_as(NEW_FILE, name, len);
        if created.is_err() {
            self.discard(NEW_FILE);
        }
        created
    }

    fn create_as(&self, new_name: &str, name: &FileName, len: u64) -> io::Result<OwnedFd> {
        let fd = self.create_new(new_name, self.direct)?;
        reserve(fd.as_fd(), len)?;
        match retry_on_intr(|| fsync(&fd)) {
            // Nobody's data is lost by that: the file is new.
            Err(errno) if is_out_of_space(errno) => return Err(io::ErrorKind::StorageFull.into()),
            result => self.health.record("fsync of a new file", result.map_err(Into::into))?,
        }
        // The drive's lock and `creating` keep the name free. OpenZFS before 2.2 refuses `RENAME_NOREPLACE`.
        retry_on_intr(|| renameat(&self.fd, new_name, &self.fd, name.as_str()))?;
        self.flush_names()?;
        Ok(fd)
    }

    fn create_new(&self, name: &str, direct: bool) -> io::Result<OwnedFd> {
        let flags = OFlags::CREATE | OFlags::EXCL | open_flags(direct);
        retry_on_intr(|| openat(&self.fd, name, flags, FILE_MODE)).map_err(out_of_space_is_full)
    }

    pub(crate) fn open_file(&self, name: &FileName) -> io::Result<(OwnedFd, u64)> {
        let flags = open_flags(self.direct);
        let fd = retry_on_intr(|| openat(&self.fd, name.as_str(), flags, Mode::empty()))?;
        let stat = rustix::fs::fstat(&fd)?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
            return Err(invalid("not a regular file"));
        }
        Ok((fd, length_of(&stat)))
    }

    /// Names of the files, without reading their inodes. Removes temporary files that earlier releases
    /// left under other names.
    pub(crate) fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(&self.fd)? {
            let entry = entry?;
            if let Ok(name) = entry.file_name().to_str()
                && name.starts_with(NEW_PREFIX)
                && name != NEW_FILE
            {
                tracing::info!(name, "removing a temporary file left by an interrupted create");
                self.discard(name);
            }
            if matches!(entry.file_type(), FileType::RegularFile | FileType::Unknown) {
                names.extend(visible_name(entry.file_name()));
            }
        }
        Ok(names)
    }

    /// Names and lengths of the regular files with names of ours.
    pub(crate) fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for name in self.names()? {
            let stat = match statat(&self.fd, &name, AtFlags::SYMLINK_NOFOLLOW) {
                Ok(stat) => stat,
                // Removed since it was read.
                Err(Errno::NOENT) => continue,
                Err(errno) => return Err(errno.into()),
            };
            if FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile {
                files.push((name, length_of(&stat)));
            }
        }
        Ok(files)
    }

    /// Removes a name.
    ///
    /// # Durability
    /// Durable when it returns. Outcome unknown when a flush failed.
    pub(crate) fn remove(&self, name: &FileName) -> io::Result<()> {
        self.health.check()?;
        retry_on_intr(|| unlinkat(&self.fd, name.as_str(), AtFlags::empty()))?;
        self.flush_names()
    }

    /// Space of the file system. Fails with `NotFound` if the directory was removed since it was
    /// opened.
    pub(crate) fn space(&self) -> io::Result<Space> {
        if rustix::fs::fstat(&self.fd)?.st_nlink == 0 {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the directory was removed"));
        }
        let stat = fstatvfs(&self.fd)?;
        Ok(Space {
            total: stat.f_blocks.saturating_mul(stat.f_frsize),
            free: stat.f_bavail.saturating_mul(stat.f_frsize),
        })
    }

    fn flush_names(&self) -> io::Result<()> {
        let flush = || Ok(retry_on_intr(|| fsync(&self.fd))?);
        self.health.flush("fsync of the directory", flush)
    }

    /// Removes a file under a name of its own making. What can't be removed now is at the next
    /// open.
    fn discard(&self, new_name: &str) {
        match unlinkat(&self.fd, new_name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(error) => tracing::warn!(new_name, %error, "can't remove an unfinished file"),
        }
    }

    /// Tries direct I/O as we use it: some file systems refuse the flag, some only the transfer,
    /// and some want more than 4 KiB.
    fn allows_direct(&self) -> io::Result<bool> {
        let fd = match self.create_new(PROBE_FILE, true) {
            Ok(fd) => fd,
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                // Linux creates the file before it looks at the flag.
                self.discard(PROBE_FILE);
                return Ok(false);
            }
            // A full XFS has no room even for an empty file.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                return self.allows_direct_read();
            }
            Err(error) => return Err(error),
        };
        let page = AlignedBuf::zeroed(ALIGN);
        let written = retry_on_intr(|| rustix::io::pwrite(&fd, page.whole(), 0));
        self.discard(PROBE_FILE);
        // Anything else, a full drive for one, says nothing about direct I/O.
        Ok(written != Err(Errno::INVAL))
    }

    /// Tries direct I/O on a file that exists.
    fn allows_direct_read(&self) -> io::Result<bool> {
        let Some(name) = self.names()?.pop() else { return Ok(false) };
        let mut page = AlignedBuf::zeroed(ALIGN);
        let read = openat(&self.fd, name, open_flags(true), Mode::empty())
            .and_then(|fd| rustix::io::pread(&fd, &mut page[..], 0));
        Ok(read.is_ok())
    }
}

fn open_flags(direct: bool) -> OFlags {
    let flags = OFlags::RDWR | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    if direct { flags | OFlags::DIRECT } else { flags }
}

/// Reserves the space of a new file and gives it its length.
fn reserve(fd: BorrowedFd<'_>, len: u64) -> io::Result<()> {
    if len == 0 {
        return Ok(());
    }
    match retry_on_intr(|| fallocate(fd, FallocateFlags::empty(), 0, len)) {
        Ok(()) => Ok(()),
        Err(Errno::OPNOTSUPP) => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "the file system can't preallocate files",
        )),
        Err(errno) => Err(out_of_space_is_full(errno)),
    }
}

/// The error of a call that takes space; over quota is full, too.
fn out_of_space_is_full(errno: Errno) -> io::Error {
    if is_out_of_space(errno) { io::ErrorKind::StorageFull.into() } else { errno.into() }
}

fn is_out_of_space(errno: Errno) -> bool {
    matches!(errno, Errno::NOSPC | Errno::DQUOT)
}

fn visible_name(name: &CStr) -> Option<String> {
    let Ok(name) = name.to_str() else {
        tracing::warn!(?name, "ignoring a file with a non-UTF-8 name on a drive");
        return None;
    };
    (!name.starts_with('.')).then(|| name.to_owned())
}

fn length_of(stat: &rustix::fs::Stat) -> u64 {
    u64::try_from(stat.st_size).unwrap_or(0)
}

fn invalid(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn open(path: &Path) -> Directory {
        Directory::open(path, DirectIo::WherePossible, Arc::default()).unwrap()
    }

    fn name(name: &str) -> FileName {
        FileName::parse(name).unwrap()
    }

    /// A create that was cut off left `.new-…`; the name itself never stands for half a file.
    #[test]
    fn what_an_interrupted_create_left_goes_at_open() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(NEW_FILE), [1; 100]).unwrap();
        fs::write(dir.path().join("segment-1"), [1; 4096]).unwrap();
        let directory = open(dir.path());
        let left: Vec<_> =
            fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["segment-1"]);
        let of_earlier_release = dir.path().join(".new-0-segment");
        fs::write(&of_earlier_release, [1; 100]).unwrap();
        assert_eq!(directory.names().unwrap(), ["segment-1"]);
        assert!(!of_earlier_release.exists());
        assert_eq!(directory.list().unwrap(), [("segment-1".to_owned(), 4096u64)]);
    }

    #[test]
    fn lists_only_regular_files_with_names_of_ours() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("lost+found")).unwrap();
        fs::write(dir.path().join(".lock"), "1").unwrap();
        std::os::unix::fs::symlink("/etc/passwd", dir.path().join("link")).unwrap();
        let directory = open(dir.path());
        assert_eq!(directory.list().unwrap(), []);
        directory.open_file(&name("link")).unwrap_err();
        directory.open_file(&name("lost+found")).unwrap_err();
    }

    /// The check of free space races with other writers, so fallocate itself may run out. The
    /// memory file system refuses more than it has at once, without taking it first.
    #[test]
    fn no_space_leaves_no_file() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let directory = open(dir.path());
        let too_much = directory.space().unwrap().total.next_multiple_of(4096) + 4096;
        let refused = directory.create_as(".new-0-huge", &name("huge"), too_much).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        let refused = directory.create(&name("huge"), too_much).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        directory.discard(".new-0-huge");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_lost_race_for_a_name_keeps_the_winner() {
        let dir = tempfile::tempdir().unwrap();
        let directory = &open(dir.path());
        let created = std::thread::scope(|scope| {
            let create = |len| scope.spawn(move || directory.create(&name("a"), len).map(|_| len));
            [4096, 8192, 12288, 16384].map(create).map(|thread| thread.join().unwrap())
        });
        let winners: Vec<u64> = created.iter().flatten().copied().collect();
        assert_eq!(winners, [fs::metadata(dir.path().join("a")).unwrap().len()]);
        let mut refusals = created.iter().filter_map(|created| created.as_ref().err());
        assert!(refusals.all(|refusal| refusal.kind() == io::ErrorKind::AlreadyExists));
    }

    /// `/proc` refuses every create, and a file system without direct I/O refuses the flag; the
    /// probe must not take one for the other.
    #[test]
    fn a_directory_that_takes_no_files_is_an_error() {
        let opened =
            Directory::open(Path::new("/proc/self"), DirectIo::WherePossible, Arc::default());
        assert!(opened.is_err());
    }

    #[test]
    fn new_files_are_preallocated() {
        use std::os::unix::fs::MetadataExt;
        let dir = tempfile::tempdir().unwrap();
        let directory = open(dir.path());
        directory.create(&name("a"), 1 << 20).unwrap();
        let meta = fs::metadata(dir.path().join("a")).unwrap();
        assert_eq!(meta.len(), 1 << 20);
        assert!(meta.blocks() * 512 >= 1 << 20, "{} blocks", meta.blocks());
        assert_eq!(meta.mode() & 0o777, 0o600);
    }
}
