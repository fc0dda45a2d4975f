//! Atomic and durable replacement of a small file.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Permissions of an ordinary file before the umask.
pub const DEFAULT_MODE: u32 = 0o666;

/// Replaces a file by way of `NAME.new`. Blocks.
///
/// # Durability
/// After `Ok` the content and the name are flushed. A crash leaves the old or the new content, and
/// possibly the temporary file.
pub fn replace_file(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    replace_file_via(&path.with_added_extension("new"), path, content, mode)
}

/// As [`replace_file`], with another temporary name in the same directory.
pub fn replace_file_via(
    temporary: &Path,
    path: &Path,
    content: &[u8],
    mode: u32,
) -> io::Result<()> {
    // A file that a crash left behind may have wider permissions.
    match fs::remove_file(temporary) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = File::options().write(true).create_new(true).mode(mode).open(temporary)?;
    let written = file.write_all(content).and_then(|()| file.sync_all());
    if let Err(error) = written.and_then(|()| fs::rename(temporary, path)) {
        let _ = fs::remove_file(temporary);
        return Err(error);
    }
    File::open(path.with_file_name("."))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_leftover_lends_neither_content_nor_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.json");
        let leftover = dir.path().join("a.json.new");
        fs::write(&path, "old").unwrap();
        fs::write(&leftover, "left by a crash").unwrap();
        replace_file(&path, b"new", 0o600).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!leftover.exists());
    }

    #[test]
    fn a_failure_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("folder");
        fs::create_dir(&path).unwrap();
        assert!(replace_file(&path, b"new", DEFAULT_MODE).is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
