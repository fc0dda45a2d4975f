use rustix::fs::{AtFlags, CWD, Statx, StatxAttributes, StatxFlags};
use std::fmt;
use std::io;
use std::path::Path;

/// The block device behind a file system, as the kernel numbers it until the next boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DeviceId {
    /// Kind of device.
    pub major: u32,
    pub minor: u32,
}

impl fmt::Display for DeviceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.major, self.minor)
    }
}

/// The device that holds a directory. Two drives on one device fail together.
pub fn device_id(dir: &Path) -> io::Result<DeviceId> {
    let stat = stat(dir)?;
    Ok(device_of(&stat))
}

/// Whether a directory is the root of a mounted file system. A drive that isn't mounted leaves an
/// empty folder on the system disk in its place; formatting that one would fill the wrong disk.
pub fn is_mount_point(dir: &Path) -> io::Result<bool> {
    let here = stat(dir)?;
    if here.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT) {
        return Ok(here.stx_attributes.contains(StatxAttributes::MOUNT_ROOT));
    }
    // Kernels before 5.8 don't tell. Another device above, or no "above" at all, is a mount point;
    // a bind mount of the same device is not seen.
    let above = stat(&dir.join(".."))?;
    Ok(device_of(&here) != device_of(&above) || here.stx_ino == above.stx_ino)
}

fn stat(path: &Path) -> io::Result<Statx> {
    let wanted = StatxFlags::BASIC_STATS;
    Ok(rustix::fs::statx(CWD, path, AtFlags::empty(), wanted)?)
}

fn device_of(stat: &Statx) -> DeviceId {
    DeviceId { major: stat.stx_dev_major, minor: stat.stx_dev_minor }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_mounts_from_folders() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_mount_point(dir.path()).unwrap());
        assert!(is_mount_point(Path::new("/")).unwrap());
        assert!(is_mount_point(Path::new("/proc")).unwrap());
        assert_ne!(device_id(Path::new("/proc")).unwrap(), device_id(dir.path()).unwrap());
        assert_eq!(
            is_mount_point(&dir.path().join("absent")).unwrap_err().kind(),
            io::ErrorKind::NotFound
        );
    }
}
