//! Keeps a node's files private to the user that runs it: new ones by the umask, and those of earlier releases by the
//! modes of their folders.

use crate::bootstrapped::state_dir;
use anyhow::{Result, anyhow};
use lakeport_env::{DriveCall, wait_for_drives};
use rustix::fs::Mode;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The permissions of a file's group and of all other users.
const GROUP_AND_OTHERS: u32 = 0o077;
const OTHERS: u32 = 0o007;
/// Marks a directory that all users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Makes all files and folders that this process and its children create private.
pub(crate) fn restrict_new_files() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Makes a folder that holds only the node's files private. Fails if it belongs to another user and is open to all.
pub(crate) fn restrict(folder: &Path) -> Result<()> {
    // Whoever opens a folder reports that it is missing or unreadable, and a read-only drive is still of use.
    let Ok(mode) = fs::metadata(folder).map(|found| found.permissions().mode()) else {
        return Ok(());
    };
    if mode & GROUP_AND_OTHERS == 0 {
        return Ok(());
    }
    match fs::set_permissions(folder, Permissions::from_mode(mode & !GROUP_AND_OTHERS)) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && mode & OTHERS != 0 => {
            Err(anyhow!(
                "other users can read {}, and its mode can't be changed: {error}\n  fix: `chown -R` it to the user that runs the server",
                folder.display()
            ))
        }
        _ => Ok(()),
    }
}

/// Makes the node's folders in a directory private. The directory itself follows if it is the node's alone. It may
/// instead be shared, or be a mount point of another user.
fn restrict_within(dir: &Path, is_own: fn(&str) -> bool) -> Result<()> {
    let mut is_shared =
        fs::metadata(dir).is_ok_and(|found| found.permissions().mode() & STICKY != 0);
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    for folder in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        let name = folder.file_name().to_string_lossy().into_owned();
        if is_own(&name) {
            restrict(&folder.path())?;
        } else {
            is_shared |= name != "lost+found";
        }
    }
    if !is_shared {
        // The files beside the folders hold no data and no secret.
        let _ = restrict(dir);
    }
    Ok(())
}

/// Makes the node's directories outside its drives private. Blocks. One that hangs is reported when it is opened.
pub(crate) fn restrict_directories(meta: &[PathBuf], local_copies: &[PathBuf]) -> Result<()> {
    let start = |dir: &PathBuf, is_own: fn(&str) -> bool| {
        let dir = dir.clone();
        DriveCall::start(dir.clone(), move || restrict_within(&dir, is_own))
    };
    let mut calls = Vec::new();
    calls.extend(meta.iter().map(|dir| start(dir, is_metadata_folder)));
    calls.extend(local_copies.iter().map(|dir| start(dir, |name| name == "local-copies")));
    calls.extend(state_dir().map(|dir| start(&dir, |name| name == "keys")));
    wait_for_drives(calls).into_iter().flatten().collect()
}

/// Whether a folder in a `--meta-dir` is the audit journal, the vote guard or a metadata store.
fn is_metadata_folder(name: &str) -> bool {
    let is_number = |text: &str| text.len() == 16 && u64::from_str_radix(text, 16).is_ok();
    matches!(name, "audit" | "guard") || name.strip_prefix("store-").is_some_and(is_number)
}
