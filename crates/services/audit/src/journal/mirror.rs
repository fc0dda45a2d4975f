//! Mirrors the admin records of a journal on flash to a data drive. A restore repeats locks and erasures from them, and is
//! needed just when the flash is lost. No request waits for this.

use super::drives::{remove, replace};
use super::segment::admin_lines;
use super::{Journal, Segment, State, Stream, state};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

pub(super) const FOLDER: &str = "audit-mirror";

#[derive(Default)]
pub(super) struct Mirrored {
    /// For each segment, its number of records and the bytes of its admin records.
    segments: BTreeMap<(Stream, u64), (u64, usize)>,
    state: Option<State>,
}

impl Journal {
    pub(crate) fn is_on_flash(&self) -> bool {
        !self.flash.is_empty()
    }

    pub(crate) async fn mirror(&self) -> io::Result<()> {
        let mut mirrored = self.mirrored.lock().await;
        let state = self.state();
        let is_first = mirrored.state.is_none();
        let on_flash =
            self.segments(|s| s.stream != Stream::Anonymous && self.flash.contains(&s.dir));
        for segment in &on_flash {
            let n_records = segment.extent.n_records;
            // An earlier process has mirrored most of what it sealed. Reading all its requests again would take minutes.
            let is_old = is_first && segment.is_sealed && segment.stream == Stream::Requests;
            let known = mirrored.segments.entry((segment.stream, segment.id));
            let known = known.or_insert((if is_old { n_records } else { 0 }, 0));
            if known.0 != n_records
                && let Ok(Some(content)) = self.read(segment).await
            {
                let lines = admin_lines(&content).collect::<Vec<_>>().concat();
                let len = lines.len();
                if len != known.1 {
                    self.write_mirror(segment.plain_name(), lines.into()).await?;
                }
                *known = (n_records, len);
            }
        }
        if mirrored
            .state
            .as_ref()
            .is_none_or(|old| (&old.gaps, old.expired_ms) != (&state.gaps, state.expired_ms))
        {
            self.write_mirror(state::FILE.to_owned(), serde_json::to_vec(&state)?.into()).await?;
            mirrored.segments.retain(|key, _| self.inner.lock().segments.contains_key(key));
            for dir in self.on_data_drives(FOLDER) {
                let at = dir.clone();
                let expired_ms = state.expired_ms;
                // Most drives have no such folder, and the next expiry tries again.
                let _ = self.drives.run(&dir, move || remove_expired(&at, expired_ms)).await;
            }
            mirrored.state = Some(state);
        }
        Ok(())
    }

    async fn write_mirror(&self, name: String, bytes: Bytes) -> io::Result<()> {
        let mut dirs = self.on_data_drives(FOLDER);
        dirs.sort();
        self.in_any(dirs, move |dir| replace(dir, &name, &bytes)).await.map(drop)
    }
}

/// A segment's ID is the time of its first write, which is soon after that of its first records.
fn remove_expired(dir: &Path, expired_ms: [u64; 3]) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let segment = Segment::parse_name(&name.to_string_lossy());
        if segment.is_some_and(|(stream, id, _)| id < expired_ms[stream as usize]) {
            remove(&dir.join(name))?;
        }
    }
    Ok(())
}
