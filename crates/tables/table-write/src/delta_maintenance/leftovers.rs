//! Removes the temporary folders that Delta maintenance of earlier releases left after a crash. They hold plaintext.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// Removes such folders from `folder`, and returns how many. One is recognised by its name, its owner and the name of
/// every file in it. If an earlier release is still using it, that run fails and leaves its table as it is.
pub fn remove_leftovers(folder: &Path) -> io::Result<usize> {
    let user = tempfile::tempfile_in(folder)?.metadata()?.uid();
    let mut n_removed = 0;
    for entry in fs::read_dir(folder)?.flatten() {
        let name = entry.file_name();
        let random = name.to_str().and_then(|name| name.strip_prefix(".tmp"));
        let is_named = random.is_some_and(|random| {
            random.len() == 6 && random.bytes().all(|byte| byte.is_ascii_alphanumeric())
        });
        // Links are not followed.
        let is_own = || {
            let found = entry.metadata();
            found.is_ok_and(|found| found.is_dir() && found.uid() == user)
        };
        if is_named
            && is_own()
            && let Some(files) = leftover_files(&entry.path())
        {
            let removed = files.iter().try_for_each(fs::remove_file);
            n_removed += usize::from(removed.and_then(|()| fs::remove_dir(entry.path())).is_ok());
        }
    }
    Ok(n_removed)
}

/// `None` if the folder is empty, or has anything else.
fn leftover_files(folder: &Path) -> Option<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).ok()? {
        let entry = entry.ok()?;
        let name = entry.file_name();
        let is_ours = match name.to_str()?.split_once('.')? {
            (id, "parquet" | "old") => id.len() == 36 && Uuid::try_parse(id).is_ok(),
            (version, "checkpoint") => version.parse::<u64>().is_ok(),
            _ => false,
        };
        if !is_ours || !entry.file_type().ok()?.is_file() {
            return None;
        }
        files.push(entry.path());
    }
    (!files.is_empty()).then_some(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_maintenance_wrote_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let id = Uuid::from_u128(7);
        let (new, old) = (format!("{id}.parquet"), format!("{id}.old"));
        let folders: [(&str, &[&str], bool); 6] = [
            (".tmpAb12Cd", &[&new, &old], false),
            (".tmpAb12Ce", &["12.checkpoint"], false),
            (".tmpAb12Cf", &[&new, "notes.txt"], true),
            (".tmpAb12Cg", &["orders.parquet"], true),
            (".tmpAb12Ch", &[], true),
            ("exports", &[&new], true),
        ];
        for (name, files, _) in folders {
            fs::create_dir(root.path().join(name)).unwrap();
            for file in files {
                fs::write(root.path().join(name).join(file), "rows").unwrap();
            }
        }
        std::os::unix::fs::symlink("exports", root.path().join(".tmpLinked")).unwrap();
        assert_eq!(remove_leftovers(root.path()).unwrap(), 2);
        for (name, files, stays) in folders {
            let left = fs::read_dir(root.path().join(name)).map(Iterator::count);
            assert_eq!(left.ok(), stays.then_some(files.len()), "{name}");
        }
    }
}
