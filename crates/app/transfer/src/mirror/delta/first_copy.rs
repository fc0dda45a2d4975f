//! Copies a table that can't be opened here yet.
//!
//! Nobody can open a log without its first commit or a checkpoint. So those are written last, and all else in parallel. The log
//! is read from its end, where the first action on a file tells whether the latest version has it.

use super::DeltaTable;
use super::actions::{Commit, Digest, FileAction, Object, RawCommit, digest};
use super::gap::{name_some, still_needed};
use super::header::Header;
use super::log::{Log, late_commit};
use super::readers::{for_each_file, unopened};
use super::tip::Tip;
use super::window::{read_commit, windows};
use crate::mirror::folder::Missing;
use crate::mirror::rounds::{Round, Stop};
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::{Advice, ClientError};
use lakeport_table_read::{At, TableRef, TableSnapshot, commit_path};
use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// What the log has told so far, from its end backwards.
#[derive(Default)]
struct Inventory {
    with_history: bool,
    /// The files whose last action was seen.
    seen: HashSet<Digest>,
    /// The paths that the latest version needs.
    required: HashSet<Digest>,
    /// The paths that have been in `pending`.
    requested: HashSet<Digest>,
    /// The paths to copy next.
    pending: Vec<String>,
    missing: Vec<Missing>,
    /// The files of older versions that are outside the table's folder.
    outside: Vec<String>,
    protocol: Option<Object>,
    metadata: Option<Object>,
    tip: Option<Tip>,
    /// The last version that was seen.
    oldest: Option<u64>,
}

impl Inventory {
    fn note_commit(&mut self, table: &TableRef, commit: &Commit) -> Result<(), ClientError> {
        // The feed of the latest version is copied even without history, but the table does not depend on it.
        let is_wanted = self.with_history || self.tip.is_none();
        self.tip.get_or_insert(Tip::of(commit));
        self.oldest = Some(commit.version);
        self.protocol = self.protocol.take().or_else(|| commit.protocol.clone());
        self.metadata = self.metadata.take().or_else(|| commit.metadata.clone());
        for file in &commit.added {
            self.note_add(table, file)?;
        }
        for file in &commit.removed {
            self.seen.insert(file.id(table));
        }
        let removed = commit.removed.iter().filter(|_| self.with_history);
        let optional: Vec<_> =
            removed.chain(commit.change_files.iter().filter(|_| is_wanted)).collect();
        for file in optional {
            match file.paths(table) {
                Ok(paths) => self.request(paths),
                Err(_) => self.outside.push(file.path.clone()),
            }
        }
        Ok(())
    }

    fn note_add(&mut self, table: &TableRef, file: &FileAction) -> Result<(), ClientError> {
        if self.seen.insert(file.id(table)) {
            let paths = file.paths(table)?;
            self.required.extend(paths.iter().map(digest));
            self.request(paths);
        }
        Ok(())
    }

    fn request(&mut self, paths: Vec<String>) {
        self.pending.extend(paths.into_iter().filter(|path| self.requested.insert(digest(path))));
    }
}

/// The commits of a first copy, and what they build on.
struct Extent {
    versions: RangeInclusive<u64>,
    /// The source's newest checkpoint.
    checkpoint: Option<Arc<TableSnapshot>>,
    /// The commit of version 0, if that is among the versions.
    creation: Option<Commit>,
}

impl DeltaTable<'_> {
    /// Copies the newest version that can be opened in the source, with the history that leads to it.
    pub(super) async fn copy_first(
        &self,
        theirs: &Log,
        ours: &Log,
        round: &Round,
    ) -> Result<Tip, ClientError> {
        self.copied_ahead.take();
        self.unfit_checkpoints.take();
        let table = self.target();
        let Extent { versions, checkpoint, creation } = Box::pin(self.find_extent(theirs)).await?;
        let last = *versions.end();
        Box::pin(self.delete_leftovers(ours, &versions, round)).await?;
        let _survey = self.folder.survey(round).await?;
        let mut found =
            Inventory { with_history: self.folder.mirror.args.history, ..Inventory::default() };
        let later = versions.clone().rev().filter(|version| *version > 0);
        Box::pin(self.copy_windows([theirs, ours], windows(theirs, later), &mut found, round))
            .await?;
        let creation = creation.filter(|_| found.oldest.unwrap_or(last + 1) == 1);
        let mut header = Header::default();
        if let Some(commit) = &creation {
            found.note_commit(table, commit)?;
        }
        let oldest = found.oldest.unwrap_or(last + 1);
        let tip = found.tip.ok_or_else(|| late_commit(last))?;
        if creation.is_none() {
            let base = checkpoint.filter(|base| base.version + 1 >= oldest);
            let base = base.ok_or_else(|| late_commit(oldest.saturating_sub(1)))?;
            header = Header::of(&base);
            for_each_file(&self.readers.source, &base, |file| found.note_add(table, &file)).await?;
        }
        header.protocol = found.protocol.take().unwrap_or(header.protocol);
        header.metadata = found.metadata.take().unwrap_or(header.metadata);
        let paths = std::mem::take(&mut found.pending);
        let (missing, ()) = futures::try_join!(
            Box::pin(self.folder.copy(paths, round)),
            Box::pin(self.readers.check(table, &header, last)),
        )?;
        found.missing.extend(missing);
        if let Some(file) =
            found.missing.iter().find(|file| found.required.contains(&digest(&file.path)))
        {
            return Err(still_needed(last, file));
        }
        if let Some(commit) = &creation {
            self.folder.write(&commit_path(0), commit.bytes.clone(), false).await?;
            round.commits.update(|n| n + 1);
        }
        let covered = oldest.saturating_sub(1)..=last;
        Box::pin(self.copy_first_checkpoints(theirs, ours, covered, creation.is_none(), round))
            .await?;
        let mut lost = Vec::from_iter(found.missing.into_iter().map(|file| file.path));
        lost.extend(found.outside);
        lost.extend((oldest > *versions.start()).then(|| commit_path(oldest - 1)));
        if !lost.is_empty() {
            let names = name_some(lost.iter().map(String::as_str));
            round.warn(
                Advice::PartialResult,
                format!("some older versions can't be read, because the source has deleted or archived {names}"),
            );
        }
        Ok(tip)
    }

    /// Also fails if the server can't read the base of the log, so that no file is copied in vain.
    async fn find_extent(&self, theirs: &Log) -> Result<Extent, ClientError> {
        let latest = theirs.latest().unwrap_or(0);
        let newest = theirs.checkpoints.range(..=latest).next_back().map(|(version, _)| *version);
        let start = newest.map_or(0, |version| version + u64::from(!theirs.has(version)));
        let last = theirs.run_from(start).last().ok_or_else(|| late_commit(start))?;
        let mut first = start;
        while self.folder.mirror.args.history && first > 0 && theirs.has(first - 1) {
            first -= 1;
        }
        let source = &self.folder.source;
        let mut extent = Extent { versions: first..=last, checkpoint: None, creation: None };
        if first == 0 {
            extent.creation = read_commit(source, 0).await?;
        }
        if let Some(version) = newest {
            let opened = self.readers.source.open(&source.table, At::Version(version)).await;
            extent.checkpoint = Some(opened.map_err(|error| unopened(version, error))?);
        } else {
            let mut header = Header::default();
            header.apply(extent.creation.as_ref().ok_or_else(|| late_commit(0))?);
            self.readers.check(self.target(), &header, 0).await?;
        }
        Ok(extent)
    }

    /// Deletes the commits of an interrupted first copy that this one will not write. Fails if the log is somebody else's.
    async fn delete_leftovers(
        &self,
        ours: &Log,
        versions: &RangeInclusive<u64>,
        round: &Round,
    ) -> Result<(), ClientError> {
        let others = ours.commits.keys().filter(|version| !versions.contains(version));
        let paths: Vec<_> = others.map(|version| commit_path(*version)).collect();
        let checked = paths.iter().cloned().chain(ours.latest().map(commit_path));
        let checks =
            stream::iter(checked).map(|path| async move { self.require_mirrored(&path).await });
        checks.buffer_unordered(self.parallel()).try_collect::<()>().await?;
        self.folder.delete(&paths, round).await
    }

    async fn require_mirrored(&self, path: &str) -> Result<(), ClientError> {
        if self.folder.is_mirrored(path).await? {
            Ok(())
        } else {
            Err(Stop::LocalWrite.because(path))
        }
    }

    /// Reads one window while it copies the files of the one before, and writes the commits of the one before that. It ends
    /// early at a commit that is absent or archived.
    async fn copy_windows(
        &self,
        logs: [&Log; 2],
        windows: Vec<Vec<u64>>,
        found: &mut Inventory,
        round: &Round,
    ) -> Result<(), ClientError> {
        let mut windows = windows.into_iter().peekable();
        let mut is_cut = false;
        let mut read = Vec::new();
        let mut with_files = Vec::new();
        while (!is_cut && windows.peek().is_some()) || !read.is_empty() || !with_files.is_empty() {
            let window = windows.next().filter(|_| !is_cut).unwrap_or_default();
            let writes =
                stream::iter(with_files).map(|one| Box::pin(self.write_first(logs, one, round)));
            let (next, missing, ()) = futures::try_join!(
                Box::pin(self.read_window(logs[0], &window)),
                Box::pin(self.folder.copy(std::mem::take(&mut found.pending), round)),
                writes.buffer_unordered(self.parallel()).try_collect::<()>(),
            )?;
            found.missing.extend(missing);
            is_cut |= next.len() < window.len();
            with_files = std::mem::take(&mut read);
            for commit in next {
                let commit = commit.parse()?;
                found.note_commit(self.target(), &commit)?;
                read.push(RawCommit { version: commit.version, bytes: commit.bytes });
            }
        }
        Ok(())
    }

    /// Writes a commit, unless an interrupted first copy has left the same.
    async fn write_first(
        &self,
        logs: [&Log; 2],
        commit: RawCommit,
        round: &Round,
    ) -> Result<(), ClientError> {
        let path = commit_path(commit.version);
        let [theirs, ours] = logs.map(|log| log.identity(commit.version));
        if ours.is_some() {
            // With encryption, equal bytes have different ETags.
            if ours == theirs
                || self.folder.target.read(&path).await?.as_ref() == Some(&commit.bytes)
            {
                return Ok(());
            }
            self.require_mirrored(&path).await?;
            self.folder.delete(std::slice::from_ref(&path), round).await?;
        }
        self.folder.write(&path, commit.bytes, false).await?;
        round.commits.update(|n| n + 1);
        Ok(())
    }
}
