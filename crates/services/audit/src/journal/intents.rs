//! Intents: the record that an admin change gets if the process dies before the change has its own.
//!
//! Each is a file, `intent-ID.json`, that is written before the change and deleted once the change's record is durable.

use super::Journal;
use super::drives::{remove, sync};
use bytes::Bytes;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const PREFIX: &str = "intent-";

pub(super) fn is_intent(name: &str) -> bool {
    name.starts_with(PREFIX)
}

fn path_of(dir: &Path, id: &str) -> PathBuf {
    dir.join(format!("{PREFIX}{id}.json"))
}

impl Journal {
    /// Stores a line durably, and returns the file. A later line for the same ID supersedes it.
    pub(crate) async fn write_intent(&self, id: &str, line: Bytes) -> io::Result<PathBuf> {
        let name = id.to_owned();
        let write = move |dir: &Path| {
            let path = path_of(dir, &name);
            let mut file = std::fs::OpenOptions::new().append(true).create(true).open(&path)?;
            let is_new = file.metadata()?.len() == 0;
            let written = file.write_all(&line).and_then(|()| file.sync_data());
            match (written, is_new) {
                (Ok(()), true) => sync(dir),
                (Err(error), true) => remove(&path).and(Err(error)),
                (written, false) => written,
            }
        };
        Ok(path_of(&self.in_any(self.dirs(), write).await?, id))
    }

    /// If this fails, the next start finds the change's record and deletes the file.
    pub(crate) async fn remove_intent(&self, path: PathBuf) {
        let dir = path.parent().unwrap_or(&path).to_owned();
        let _ = self.drives.run(&dir, move || remove(&path)).await;
    }
}
