//! `seal.key` on every drive.

use super::keys::{Key, SealingKeys, check_of};
use crate::drive_set::DriveSet;
use crate::layout::make_dir;
use anyhow::{Context, Result, bail};
use lakeport_env::{DriveCall, replace_file, wait_for_drives};
use lakeport_metadata::control::FIRST_SEALING_KEY;
use lakeport_types::{DriveId, Secret};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

const FILE: &str = "seal.key";
/// A drive that takes longer hangs. Its write goes on in the background.
const WRITE_LIMIT: Duration = Duration::from_secs(5);

/// Version 1 has a store's first key alone, in `key` and `check`. Version 2 has `keys`.
#[derive(Default, Serialize, Deserialize)]
struct KeyFile {
    version: u32,
    #[serde(flatten)]
    first: Option<Entry>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    keys: Vec<Entry>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    key: String,
    check: String,
}

/// Reads the keys of all of these folders: a drive may have missed a rotation.
pub(crate) fn read_sealing_key(dirs: &[PathBuf]) -> Result<SealingKeys> {
    let mut found = Vec::new();
    let mut problems = Vec::new();
    let read = |dir: PathBuf| DriveCall::start(dir.clone(), move || read_file(&dir.join(FILE)));
    let read = wait_for_drives(dirs.iter().cloned().map(read));
    for (dir, keys) in dirs.iter().zip(read) {
        match keys.unwrap_or_else(|error| Err(error.into())) {
            Ok(keys) => found.extend(keys),
            Err(error) => problems.push(format!("{}: {error:#}", dir.display())),
        }
    }
    let mut found = found.into_iter();
    let Some(keys) = found.next().map(SealingKeys::of) else {
        let problems = problems.join("\n  ");
        bail!("the store's sealing key is on none of its drives:\n  {problems}");
    };
    found.for_each(|key| keys.add(key));
    Ok(keys)
}

fn read_file(path: &Path) -> Result<Vec<Key>> {
    // The parser's message may quote the file.
    let file = serde_json::from_slice::<KeyFile>(&std::fs::read(path)?).ok();
    let entries = match file.context("damaged")? {
        KeyFile { version: 1, first: Some(first), .. } => vec![first],
        KeyFile { version: 2, keys, .. } if !keys.is_empty() => keys,
        _ => bail!("damaged, or written by a newer version"),
    };
    let parse = |entry: Entry| {
        let key: [u8; 32] = hex::decode(&entry.key).ok()?.try_into().ok()?;
        let id = entry.id.unwrap_or_else(|| FIRST_SEALING_KEY.to_owned());
        let fits = id == FIRST_SEALING_KEY || id.ends_with(&entry.check);
        (fits && entry.check == check_of(&key)).then(|| (id, Secret::new(key)))
    };
    let keys: Option<Vec<Key>> = entries.into_iter().map(parse).collect();
    keys.context("damaged")
}

fn encode(mut keys: Vec<Key>) -> Vec<u8> {
    keys.sort_by(|a, b| a.0.cmp(&b.0));
    let entry = |id: Option<&String>, key: &Secret<[u8; 32]>| Entry {
        id: id.cloned(),
        key: hex::encode(key.expose()),
        check: check_of(key.expose()),
    };
    let file = match &keys[..] {
        [(id, key)] if id == FIRST_SEALING_KEY => {
            KeyFile { version: 1, first: Some(entry(None, key)), ..KeyFile::default() }
        }
        keys => KeyFile {
            version: 2,
            keys: keys.iter().map(|(id, key)| entry(Some(id), key)).collect(),
            ..KeyFile::default()
        },
    };
    serde_json::to_vec(&file).expect("strings and numbers can be serialised")
}

/// Writes the keys into a folder, readable by its owner alone. Durable when it returns.
pub(crate) fn write_sealing_key(dir: &Path, keys: &SealingKeys) -> Result<()> {
    make_dir(dir)?;
    Ok(replace(dir, &encode(keys.all()))?)
}

fn replace(dir: &Path, content: &[u8]) -> std::io::Result<()> {
    // Adding a drive races with `KeyFiles::sync`, and both use the same temporary file. The lock is
    // on the folder, so that a hung drive holds up no other.
    let folder = std::fs::File::open(dir)?;
    folder.lock()?;
    replace_file(&dir.join(FILE), content, 0o600)
}

/// Keeps the files on the open drives equal to the keys in memory.
#[derive(Default)]
pub(super) struct KeyFiles {
    /// What each drive is known to have.
    written: HashMap<DriveId, Vec<u8>>,
    /// At most one write for each drive, so that an older one never ends last.
    writing: HashMap<DriveId, JoinHandle<std::io::Result<Vec<u8>>>>,
}

impl KeyFiles {
    /// Writes what differs. Returns the number of open drives that are up to date, and of those that are not.
    pub(super) async fn sync(&mut self, keys: &SealingKeys, drives: &DriveSet) -> (usize, usize) {
        let content = encode(keys.all());
        let open = drives.open_drives();
        self.written.retain(|drive, _| open.iter().any(|(id, _)| id == drive));
        for (id, layout) in &open {
            if self.written.get(id) == Some(&content) || self.writing.contains_key(id) {
                continue;
            }
            let layout = layout.clone();
            let content = content.clone();
            let write = move || {
                let dir = layout.node();
                if std::fs::read(dir.join(FILE)).ok().as_ref() != Some(&content) {
                    // Nothing is created on the mount point of a drive that has vanished.
                    std::fs::metadata(layout.data())?;
                    make_dir(&dir)?;
                    replace(&dir, &content)?;
                }
                Ok(content)
            };
            self.written.remove(id);
            self.writing.insert(*id, tokio::task::spawn_blocking(write));
        }
        let deadline = Instant::now() + WRITE_LIMIT;
        for (id, _) in &open {
            let Some(write) = self.writing.get_mut(id) else {
                continue;
            };
            let Ok(ended) = timeout_at(deadline, write).await else {
                continue;
            };
            self.writing.remove(id);
            match ended {
                Ok(Ok(content)) => drop(self.written.insert(*id, content)),
                Ok(Err(error)) => tracing::debug!(drive = %id, %error, "sealing key not written"),
                Err(error) => tracing::debug!(drive = %id, %error, "sealing key not written"),
            }
        }
        let good = self.written.values().filter(|has| **has == content).count();
        (good, open.len() - good)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SeededRandom;

    #[test]
    fn concurrent_writers_of_one_folder_all_succeed() {
        let home = tempfile::tempdir().unwrap();
        let keys = SealingKeys::generate(&SeededRandom::new(1));
        std::thread::scope(|threads| {
            for _ in 0..4 {
                threads
                    .spawn(|| (0..10).for_each(|_| write_sealing_key(home.path(), &keys).unwrap()));
            }
        });
        assert_eq!(read_sealing_key(&[home.path().to_owned()]).unwrap().all(), keys.all());
    }

    #[test]
    fn keys_are_found_on_any_drive_and_never_damaged() {
        let home = tempfile::tempdir().unwrap();
        let dirs: Vec<PathBuf> = (1..=4).map(|n| home.path().join(format!("d{n}"))).collect();
        let random = SeededRandom::new(1);
        let keys = SealingKeys::generate(&random);
        for dir in &dirs[1..] {
            write_sealing_key(dir, &keys).unwrap();
        }
        keys.add(keys.next(&random));
        write_sealing_key(&dirs[3], &keys).unwrap();
        let path = dirs[1].join(FILE);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[20] = if bytes[20] == b'0' { b'1' } else { b'0' };
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(read_sealing_key(&dirs).unwrap().all(), keys.all());
        assert!(read_sealing_key(&dirs[..2]).is_err());
    }

    #[test]
    fn both_versions_of_the_file_stay_readable() {
        let first: Vec<u8> = (0..32).collect();
        for (golden, n_keys) in [
            (include_str!("../../tests/data/v1/seal-key.json"), 1),
            (include_str!("../../tests/data/v1/seal-key-rotated.json"), 2),
        ] {
            let home = tempfile::tempdir().unwrap();
            let path = home.path().join(FILE);
            std::fs::write(&path, golden).unwrap();
            let keys = read_sealing_key(&[home.path().to_owned()]).unwrap();
            assert_eq!(keys.all().len(), n_keys);
            assert_eq!(keys.all()[0].1.expose()[..], first[..]);
            write_sealing_key(home.path(), &keys).unwrap();
            assert_eq!(std::fs::read_to_string(path).unwrap(), golden);
        }
    }
}
