//! Reads what earlier processes left on the drives.

use super::Journal;
use super::drives::remove;
use super::intents::is_intent;
use super::segment::{Head, Segment, lines};
use super::state::{self, Cause, Cursor, Gap, State};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// An admin change that was begun, and has no record.
pub(crate) struct Unfinished {
    /// Its record, with an unknown outcome.
    pub(crate) line: Vec<u8>,
    pub(crate) time_ms: u64,
    /// To be deleted when the record is durable.
    pub(crate) intents: Vec<PathBuf>,
}

#[derive(Default)]
struct Found {
    segments: Vec<Segment>,
    state: Option<State>,
    /// Each file with its last line.
    intents: Vec<(PathBuf, Vec<u8>)>,
}

impl Journal {
    /// Loads the journal. Call it once, before anything is written. `has_run_before` is whether the node has.
    pub(crate) async fn open(
        &self,
        node: u64,
        has_run_before: bool,
        now_ms: u64,
    ) -> Vec<Unfinished> {
        let found = self.scan_new_drives().await;
        let states = found.iter().filter_map(|found| found.state.clone());
        let stored = states.max_by_key(|state| (state.node == node, state.serial));
        let newest_ms = self.totals().0.max_ms;
        let gap = match &stored {
            None if has_run_before => Some(Gap::new(Cause::NoJournal, 0, now_ms)),
            Some(state) if state.started_ms > 0 => {
                Some(Gap::new(Cause::Crashed, newest_ms.max(state.started_ms), now_ms))
            }
            _ => None,
        };
        let reads_since_ms = if stored.is_some() { now_ms } else { 0 };
        let mut state = stored.unwrap_or_default();
        state.users_reads_since_ms.get_or_insert(reads_since_ms);
        (state.node, state.started_ms) = (node, now_ms.max(1));
        if state.first_node == 0 {
            state.first_node = node;
        }
        if let Some(gap) = gap {
            state.add_gap(gap);
        }
        {
            let mut inner = self.inner.lock();
            let delivered = state.cursors.values().map(Cursor::last_segment).max();
            inner.last_id = inner.last_id.max(delivered.unwrap_or(0));
            inner.state = state;
        }
        self.save().await;
        self.unfinished(found.into_iter().flat_map(|found| found.intents).collect()).await
    }

    /// Adds the segments of drives that were missing at the start.
    pub(crate) async fn discover(&self) {
        self.scan_new_drives().await;
    }

    async fn scan_new_drives(&self) -> Vec<Found> {
        let mut dirs = self.dirs();
        dirs.retain(|dir| !self.inner.lock().scanned.contains(dir));
        let scans = dirs.iter().map(|dir| {
            let at = dir.clone();
            self.drives.run(dir, move || scan(&at))
        });
        let scans = join_all(scans).await;
        let mut inner = self.inner.lock();
        let mut all = Vec::new();
        for (dir, found) in dirs.into_iter().zip(scans) {
            let Ok(mut found) = found else { continue };
            inner.scanned.insert(dir);
            for segment in found.segments.drain(..) {
                inner.last_id = inner.last_id.max(segment.id);
                inner.segments.entry((segment.stream, segment.id)).or_insert(segment);
            }
            all.push(found);
        }
        all
    }

    async fn unfinished(&self, intents: Vec<(PathBuf, Vec<u8>)>) -> Vec<Unfinished> {
        let mut by_id: BTreeMap<String, Unfinished> = BTreeMap::new();
        for (path, line) in intents {
            let Some((id, time_ms)) = Head::of(&line).map(|(head, ms)| (head.id.to_owned(), ms))
            else {
                // Torn, so the change was not begun.
                self.remove_intent(path).await;
                continue;
            };
            let new = Unfinished { line, time_ms, intents: Vec::new() };
            by_id.entry(id).or_insert(new).intents.push(path);
        }
        let mut unfinished = Vec::new();
        for (id, change) in by_id {
            if self.has_record(&id, change.time_ms).await {
                join_all(change.intents.into_iter().map(|path| self.remove_intent(path))).await;
            } else {
                unfinished.push(change);
            }
        }
        unfinished
    }

    async fn has_record(&self, id: &str, time_ms: u64) -> bool {
        let start = format!("{{\"id\":\"{id}\"");
        for segment in self.segments(|s| (s.extent.min_ms..=s.extent.max_ms).contains(&time_ms)) {
            let content = self.read(&segment).await.ok().flatten().unwrap_or_default();
            if lines(&content).any(|line| line.starts_with(start.as_bytes())) {
                return true;
            }
        }
        false
    }
}

fn scan(dir: &Path) -> io::Result<Found> {
    let mut found = Found::default();
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(found),
        entries => entries?,
    };
    for entry in entries {
        let (path, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        let name = name.to_string_lossy();
        if name == state::FILE {
            found.state = serde_json::from_slice(&std::fs::read(&path)?).ok();
        } else if is_intent(&name) {
            let content = std::fs::read(&path)?;
            let last = lines(&content).filter(|line| Head::of(line).is_some()).last();
            found.intents.push((path, last.unwrap_or_default().to_vec()));
        } else if name.ends_with(".tmp") {
            remove(&path)?;
        } else if let Some(segment) = Segment::open(dir, &name)? {
            found.segments.push(segment);
        }
    }
    // A crash while sealing leaves both forms of a segment.
    found.segments.sort_by_key(|s| (s.stream, s.id, !s.is_sealed));
    let mut previous = None;
    found.segments.retain(|segment| {
        let key = Some((segment.stream, segment.id));
        let is_redundant =
            std::mem::replace(&mut previous, key) == key || segment.extent.n_records == 0;
        if is_redundant {
            let _ = remove(&segment.plain_path());
        }
        !is_redundant
    });
    Ok(found)
}
