//! Mirrors a Delta table. Its commits get the time of their arrival, so that no poller has passed them.

use super::folder::{Folder, Listing, lacks};
use super::rounds::{Round, Stop, Table};
use super::{Found, Mirror};
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_client::ClientError;
use lakeport_client::s3::{RemoteTables, S3, Transfer};
use lakeport_table_read::{
    At, DeletionVector, Settings, TableReader, TableRef, VectorLocation, commit_path,
};
use serde_json::Value;
use std::sync::Arc;

const LOG: &str = "_delta_log/";
const SIDECARS: &str = "_delta_log/_sidecars/";
const LAST_CHECKPOINT: &str = "_delta_log/_last_checkpoint";
/// A round also lists so many mirrored versions, whose checkpoints may have been written since.
const LOOK_BACK: u64 = 20;

/// Of the source and of the target.
pub(super) struct Readers(Arc<TableReader>, Arc<TableReader>);

struct DeltaTable<'a> {
    folder: Folder<'a>,
    readers: &'a Readers,
    /// The last mirrored version.
    version: Option<u64>,
    /// The identities of its commit in both stores, when they were last found to be equal.
    compared: [Option<u64>; 2],
}

pub(super) fn readers(transfer: &Transfer) -> Result<Readers, ClientError> {
    let open = |s3: &S3| {
        let alias = s3.store().alias();
        let tables = RemoteTables::new(
            s3.store().with_credentials(&alias.access_key, &alias.secret_key),
            None,
        );
        let reader = TableReader::new(
            Arc::new(tables),
            Settings::default(),
            tokio::runtime::Handle::current(),
        );
        reader.map_err(|error| ClientError::local("the reader of Delta logs", error))
    };
    Ok(Readers(open(&transfer.source)?, open(&transfer.target)?))
}

/// The table at a prefix, or else those below it.
pub(super) async fn discover<'a>(
    mirror: &'a Mirror<'a>,
    readers: &'a Readers,
    from: &TableRef,
    to: &TableRef,
) -> Result<Found<'a>, ClientError> {
    let s3 = &mirror.transfer.source;
    let bucket = from.bucket.as_str();
    let root = from.key("");
    let mut found: Found<'a> = Vec::new();
    let mut pending = vec![(root.clone(), None::<String>)];
    while let Some((prefix, token)) = pending.pop() {
        let log = lakeport_table_read::ListFrom {
            bucket,
            prefix: &format!("{prefix}{LOG}"),
            is_recursive: true,
            after: "",
            max: 1,
        };
        let is_table = match s3.list(&log).await {
            Err(error) if error.exit_code() == 4 && prefix != root => {
                let error = error.with_remedy(
                    "let the source's key list it, or mirror a prefix that does not include it",
                );
                super::rounds::leave_out(mirror, &format!("{bucket}/{prefix}"), &error)?;
                continue;
            }
            page => !page?.objects.is_empty(),
        };
        if !is_table {
            let (entries, next) = s3.entries(bucket, &prefix, false, token.as_deref()).await?;
            // The folders of partitions hold no tables.
            let is_plain = |key: &str| {
                key.strip_prefix(&prefix).is_some_and(|name| name.len() > 1 && !name.contains('='))
            };
            let folders =
                entries.into_iter().filter(|entry| entry.size.is_none() && is_plain(&entry.key));
            pending.extend(folders.map(|folder| (folder.key, None)));
            pending.extend(next.map(|next| (prefix, Some(next))));
            continue;
        }
        let target = TableRef::new(&to.bucket, &to.key(&prefix[root.len()..]));
        let name = target.to_string();
        let folder = Folder::new(mirror, TableRef::new(bucket, &prefix), target);
        found.push((
            name,
            Box::new(DeltaTable { folder, readers, version: None, compared: [None; 2] }),
        ));
    }
    Ok(found)
}

/// The version with which the name of a log file begins, and the rest of that name.
fn parse_name(path: &str) -> Option<(u64, &str)> {
    let (digits, rest) = path.strip_prefix(LOG)?.split_at_checked(20)?;
    Some((digits.parse().ok()?, rest))
}

fn commits(log: &Listing) -> impl DoubleEndedIterator<Item = u64> {
    log.keys()
        .filter_map(|path| parse_name(path).filter(|(_, rest)| *rest == ".json"))
        .map(|(version, _)| version)
}

fn is_checkpoint(path: &str) -> bool {
    parse_name(path).is_some_and(|(_, rest)| rest.starts_with(".checkpoint."))
}

/// Raises the in-commit timestamp of a commit to `time_ms`, if it has one. That of the commit which enables them is also a table
/// property, and stays.
fn arriving_at(commit: &Bytes, version: u64, time_ms: u64) -> Bytes {
    let raise = || {
        let (first, rest) = std::str::from_utf8(commit).ok()?.split_once('\n')?;
        let mut action: Value = serde_json::from_str(first).ok()?;
        let time = action.pointer_mut("/commitInfo/inCommitTimestamp")?;
        *time = time.as_u64()?.max(time_ms).into();
        let enables =
            rest.contains(&format!(r#""delta.inCommitTimestampEnablementVersion":"{version}""#));
        (!enables).then(|| format!("{action}\n{rest}").into())
    };
    raise().unwrap_or_else(|| commit.clone())
}

fn unreadable(error: impl std::fmt::Display) -> ClientError {
    ClientError::refused(500, "UnreadableTable", &format!("can't read the Delta log: {error}"))
}

/// Adds the paths of a data file and of its deletion vector, as readers of the copy will resolve them.
fn add_paths(
    table: &TableRef,
    path: &str,
    vector: Option<DeletionVector<'_>>,
    all: &mut Vec<String>,
) -> Result<(), ClientError> {
    let outside = |_| Stop::Outside.because(path);
    let mut keys = vec![table.resolve(path).map_err(outside)?];
    if let Some(VectorLocation::Object(key)) =
        vector.map(|one| table.resolve_vector(&one)).transpose().map_err(outside)?
    {
        keys.push(key);
    }
    all.extend(keys.iter().filter_map(|key| key.strip_prefix(&table.key(""))).map(str::to_owned));
    Ok(())
}

impl DeltaTable<'_> {
    /// The files that these kinds of actions name in a commit.
    fn files_of(
        &self,
        commit: &[u8],
        kinds: &[&str],
        round: &Round,
    ) -> Result<Vec<String>, ClientError> {
        let mut paths = Vec::new();
        for action in serde_json::Deserializer::from_slice(commit).into_iter::<Value>() {
            let action = action.map_err(unreadable)?;
            round.saw_vacuum.update(|saw| saw || action["commitInfo"]["operation"] == "VACUUM END");
            for file in kinds.iter().map(|kind| &action[kind]).filter(|file| file.is_object()) {
                let [kind, place] = ["storageType", "pathOrInlineDv"]
                    .map(|field| file["deletionVector"][field].as_str());
                let vector = kind.zip(place).map(|(kind, place)| DeletionVector::at(kind, place));
                add_paths(
                    &self.folder.target.table,
                    file["path"].as_str().unwrap_or_default(),
                    vector,
                    &mut paths,
                )?;
            }
        }
        Ok(paths)
    }

    /// Copies a table with the history that the source still has.
    async fn copy_whole(
        &self,
        theirs: &Listing,
        latest: u64,
        round: &Round,
    ) -> Result<(), ClientError> {
        let folder = &self.folder;
        let reader = &self.readers.0;
        let read = async |version| {
            folder
                .source
                .read(&commit_path(version))
                .await?
                .ok_or_else(|| lacks(&commit_path(version)))
        };
        let newest = read(latest).await?;
        let snapshot =
            reader.open(&folder.source.table, At::Version(latest)).await.map_err(unreadable)?;
        let mut files = reader.files(&snapshot).await.map_err(unreadable)?;
        let mut needed = Vec::new();
        while let Some(batch) = files.next().await.transpose().map_err(unreadable)? {
            batch.rows().try_for_each(|row| {
                add_paths(&folder.target.table, row.path(), row.deletion_vector(), &mut needed)
            })?;
        }
        folder.copy(needed, round).await?.map_or(Ok(()), |path| Err(lacks(&path)))?;
        let mut versions: Vec<_> = (0..=latest)
            .rev()
            .take_while(|version| theirs.contains_key(&commit_path(*version)))
            .collect();
        versions.reverse();
        let mut earlier = Vec::new();
        let mut hashes = Vec::new();
        for version in versions {
            let commit = read(version).await?;
            earlier.extend(self.files_of(&commit, &["remove", "cdc"], round)?);
            hashes.push((version, blake3::hash(&commit)));
        }
        // Nobody can open the table without its first commit or a checkpoint, so none of its vacuumed versions is ever the latest.
        if folder.copy(earlier, round).await?.is_some() && theirs.contains_key(&commit_path(0)) {
            hashes.rotate_left(1);
        }
        let is_same = read(latest).await? == newest;
        for (version, hash) in hashes {
            let commit = read(version).await?;
            if !is_same || blake3::hash(&commit) != hash {
                return Err(unreadable("it was rewritten while it was copied"));
            }
            folder.write(&commit_path(version), commit, false).await?;
            round.commits.update(|n| n + 1);
        }
        Ok(())
    }

    /// Fails unless the source's log continues that of the copy, which ends at `version`.
    async fn check_continuity(&self, version: u64, latest: u64) -> Result<(), ClientError> {
        let folder = &self.folder;
        let path = commit_path(version);
        let (theirs, ours) =
            futures::try_join!(folder.source.read(&path), folder.target.read(&path))?;
        let detail = format!("the copy is at version {version}, and the source at {latest}");
        let [theirs, ours] =
            [theirs, ours].map(|commit| Some(arriving_at(&commit?, version, u64::MAX)));
        if theirs.is_some() && theirs == ours {
            return Ok(());
        } else if !folder.is_mirrored(&path).await? {
            return Err(Stop::LocalWrite.because(&detail));
        } else if theirs.is_some() || latest <= version {
            return Err(Stop::Rebuilt.because(&detail));
        }
        // That commit was cleaned up.
        let theirs =
            self.readers.0.open(&folder.source.table, At::Latest).await.map_err(unreadable)?;
        let ours =
            self.readers.1.open(&folder.target.table, At::Latest).await.map_err(unreadable)?;
        if theirs.metadata.id == ours.metadata.id {
            Ok(())
        } else {
            Err(Stop::Rebuilt.because(&detail))
        }
    }

    async fn copy_commit(
        &self,
        version: u64,
        latest: u64,
        round: &Round,
    ) -> Result<(), ClientError> {
        let folder = &self.folder;
        let path = commit_path(version);
        let commit = folder.source.read(&path).await?;
        // After that read, so that the commit can't be one of a rebuilt table.
        self.check_continuity(version - 1, latest).await?;
        let commit = commit.ok_or_else(|| Stop::Missed.because(&path))?;
        if let Some(file) =
            folder.copy(self.files_of(&commit, &["add", "cdc"], round)?, round).await?
        {
            return Err(if version == latest {
                lacks(&file)
            } else {
                Stop::Missed.because(&format!("{file} of version {version}"))
            });
        }
        let commit = arriving_at(&commit, version, folder.mirror.transfer.target.store().now().0);
        folder.write(&path, commit, false).await.map(|()| round.commits.update(|n| n + 1))
    }

    /// Copies the checkpoints up to a version: sidecars first, and the newest checkpoint before older ones.
    async fn copy_checkpoints(
        &self,
        [theirs, ours]: &[Listing; 2],
        latest: u64,
        round: &Round,
    ) -> Result<(), ClientError> {
        let folder = &self.folder;
        let new = || theirs.keys().filter(|path| !ours.contains_key(*path));
        let is_mirrored = |path: &&String| {
            is_checkpoint(path) && parse_name(path).is_some_and(|(version, _)| version <= latest)
        };
        let checkpoints: Vec<_> = new().filter(is_mirrored).rev().collect();
        if checkpoints.is_empty() {
            return Ok(());
        }
        folder
            .copy(new().filter(|path| path.starts_with(SIDECARS)).cloned(), round)
            .await?
            .map_or(Ok(()), |path| Err(lacks(&path)))?;
        for path in &checkpoints {
            folder
                .copy([(*path).clone()], round)
                .await?
                .map_or(Ok(()), |path| Err(lacks(&path)))?;
        }
        let hint = folder.source.read(LAST_CHECKPOINT).await?.unwrap_or_default();
        let named = serde_json::from_slice::<Value>(&hint).unwrap_or_default();
        let parts = theirs
            .keys()
            .filter(is_mirrored)
            .filter_map(|path| parse_name(path))
            .filter(|(version, _)| named["version"] == *version);
        // The hint must never name a checkpoint that is incomplete here, or that a vacuum may delete.
        if parts.count() as u64 >= named["parts"].as_u64().unwrap_or(1) {
            folder.write(LAST_CHECKPOINT, hint, true).await
        } else {
            folder.delete(&[LAST_CHECKPOINT.to_owned()], &Round::default()).await
        }
    }

    /// The logs of the source and of the copy, from a version on.
    async fn list(&self, first: u64) -> Result<[Listing; 2], ClientError> {
        let after = format!("{LOG}{first:020}");
        let ours = self.folder.target.list(LOG, &after).await?;
        Ok([self.folder.source.list(LOG, &after).await?, ours])
    }
}

#[async_trait(?Send)]
impl Table for DeltaTable<'_> {
    async fn catch_up(&mut self, round: &Round) -> Result<(), ClientError> {
        let mut logs = self.list(self.version.unwrap_or(0).saturating_sub(LOOK_BACK)).await?;
        if commits(&logs[0]).next().is_none() {
            logs = self.list(0).await?;
        }
        let [theirs, ours] = &logs;
        let latest = commits(theirs).next_back().ok_or_else(|| lacks(LOG))?;
        let last = commits(ours).next_back();
        let can_be_opened = self.version.is_some()
            || ours.keys().any(|path| *path == commit_path(0) || is_checkpoint(path));
        match last {
            _ if last < self.version => {
                return Err(Stop::LocalWrite.because("its last commit was deleted"));
            }
            Some(last) if can_be_opened => {
                let identities =
                    [theirs, ours].map(|log| log.get(&commit_path(last)).map(|file| file.identity));
                if last >= latest && identities != self.compared {
                    self.check_continuity(last, latest).await?;
                    self.compared = identities;
                }
                round
                    .behind_since_ms
                    .set(theirs.get(&commit_path(last + 1)).map(|file| file.modified.0));
                for version in last + 1..=latest {
                    self.copy_commit(version, latest, round).await?;
                }
            }
            _ => {
                // What an interrupted first copy has left of the log.
                let leftovers: Vec<_> = commits(ours).map(commit_path).collect();
                for path in &leftovers {
                    if !self.folder.is_mirrored(path).await? {
                        return Err(Stop::LocalWrite.because(path));
                    }
                }
                self.folder.delete(&leftovers, round).await?;
                self.copy_whole(theirs, latest, round).await?;
            }
        }
        self.copy_checkpoints(&logs, latest, round).await?;
        self.version = Some(latest);
        Ok(())
    }

    async fn vacuum(&mut self, round: &Round) -> Result<(), ClientError> {
        let latest = self.version.unwrap_or(0);
        let table = &self.folder.target.table;
        self.copy_checkpoints(&self.list(0).await?, latest, round).await?;
        let mut vanished = self.folder.vanished(&commit_path(latest)).await?;
        if !vanished.is_empty() {
            let needed = self.readers.1.needed_files(table, None, &[]).await.map_err(unreadable)?;
            vanished.retain(|path| !needed.contains(&table.key(path)));
        }
        self.folder.delete(&vanished, round).await
    }
}
