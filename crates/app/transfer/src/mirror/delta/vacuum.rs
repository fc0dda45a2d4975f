//! Deletes the files that the source has vacuumed or cleaned up.

use super::checkpoints::HINT;
use super::log::{LOG, Log, LogFile};
use super::readers::unreadable;
use super::window::read_commit;
use super::{DeltaTable, LOOK_BACK};
use crate::mirror::rounds::Round;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::ClientError;
use lakeport_table_read::commit_path;

impl DeltaTable<'_> {
    pub(super) async fn delete_vanished(&self, round: &Round) -> Result<(), ClientError> {
        let Some(latest) = self.version.get() else {
            return Ok(());
        };
        let folder = &self.folder;
        // Rounds don't see a checkpoint that is written long after its commit.
        if latest > LOOK_BACK {
            let ours = Log::list(&folder.target, 0).await?;
            let theirs = Log::list(&folder.source, 0).await?;
            Box::pin(self.copy_checkpoints(&theirs, &ours, 0..latest + 1, round)).await?;
        }
        let mut vanished = folder.vanished(&commit_path(latest), round).await?;
        if vanished.is_empty() {
            return Ok(());
        }
        let table = self.target();
        let needed =
            self.readers.target.needed_files(table, None, &[]).await.map_err(unreadable)?;
        vanished.retain(|path| path != HINT && !needed.contains(&table.key(path)));
        if self.ends_in_gap(&vanished).await? {
            vanished.retain(|path| !path.starts_with(LOG));
        }
        let checks = stream::iter(vanished).map(|path| async move {
            let is_kept = Box::pin(self.is_own_checkpoint(&path)).await?;
            Ok::<_, ClientError>((!is_kept).then_some(path))
        });
        let checked: Vec<_> = checks.buffered(self.parallel()).try_collect().await?;
        let vanished: Vec<String> = checked.into_iter().flatten().collect();
        self.delete_stale_hint(&vanished).await?;
        folder.delete(&vanished, round).await
    }

    /// Whether the newest commit among these files is inside a gap. Streams must read on through it, so the log stays until the
    /// source's next clean-up.
    async fn ends_in_gap(&self, paths: &[String]) -> Result<bool, ClientError> {
        let commits = paths.iter().filter_map(|path| match LogFile::of(path)? {
            LogFile::Commit(version) => Some(version),
            LogFile::Checkpoint { .. } => None,
        });
        let Some(newest) = commits.max() else {
            return Ok(false);
        };
        let commit = read_commit(&self.folder.target, newest).await?;
        Ok(commit.is_some_and(|commit| commit.gap_mark().is_some()))
    }

    /// Whether the mirror has written this file in place of a checkpoint that the source has under another name.
    async fn is_own_checkpoint(&self, path: &str) -> Result<bool, ClientError> {
        let Some(LogFile::Checkpoint { version, .. }) = LogFile::of(path) else {
            return Ok(false);
        };
        let is_unfit = self.unfit_checkpoints.borrow().contains(&version);
        let prefix = format!("{LOG}{version:020}.checkpoint.");
        Ok(is_unfit && !self.folder.source.list(&prefix, "").await?.is_empty())
    }

    /// Deletes the hint if it names a checkpoint among these files.
    async fn delete_stale_hint(&self, paths: &[String]) -> Result<(), ClientError> {
        let checkpoints = paths.iter().filter_map(|path| match LogFile::of(path)? {
            LogFile::Checkpoint { version, .. } => Some(version),
            LogFile::Commit(_) => None,
        });
        let checkpoints: Vec<u64> = checkpoints.collect();
        if !checkpoints.is_empty()
            && self.hinted_checkpoint().await?.is_some_and(|hinted| checkpoints.contains(&hinted))
        {
            self.folder.delete(&[HINT.to_owned()], &Round::default()).await?;
        }
        Ok(())
    }
}
