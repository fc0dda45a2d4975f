//! Copies the files of snapshots, and finds out which snapshots the source has lost a file of.

use super::files::{Mirrored, State};
use crate::engine::is_unavailable;
use crate::mirror::folder::Folder;
use crate::mirror::rounds::{Round, Stop};
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::{Advice, ClientError};
use lakeport_diagnostics::counted;
use lakeport_iceberg_format::{ManifestFile, Snapshot};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;

/// Lost files that a warning names.
const NAMED_MAX: usize = 10;

/// A file that can't be copied, however often that is tried.
struct Loss {
    file: String,
    error: ClientError,
}

/// Whether a file, and all that it names, is in the target.
type Outcome = Result<(), Rc<Loss>>;

/// What one round has copied of a table. Paths are shared, because lists repeat manifests, and manifests repeat files.
pub(super) struct Contents<'a> {
    folder: &'a Folder<'a>,
    round: &'a Round,
    snapshots: HashMap<i64, Outcome>,
    /// By URI.
    manifests: HashMap<Rc<str>, Outcome>,
    /// Data, delete and statistics files, by path.
    files: HashMap<Rc<str>, Outcome>,
    /// The manifests of the copy's current snapshot whose files are not in `files` yet.
    unread: Vec<ManifestFile>,
}

/// The manifests of some snapshots.
#[derive(Default)]
struct Lists {
    by_snapshot: Vec<(i64, Vec<Rc<str>>)>,
    /// Each manifest, and how many snapshots have it.
    manifests: HashMap<Rc<str>, (ManifestFile, usize)>,
}

/// Separates the errors that concern one file of the source from those that end the round.
fn unless_lost<T>(
    file: &str,
    read: Result<T, ClientError>,
) -> Result<Result<T, Rc<Loss>>, ClientError> {
    match read {
        Err(error)
            if is_unavailable(&error)
                || [Stop::Outside.code(), "UnreadableTable"].contains(&error.code()) =>
        {
            Ok(Err(Rc::new(Loss { file: file.to_owned(), error })))
        }
        read => read.map(Ok),
    }
}

fn first_loss(outcomes: &HashMap<Rc<str>, Outcome>, names: &[Rc<str>]) -> Outcome {
    names.iter().filter_map(|name| outcomes.get(name)).try_for_each(Clone::clone)
}

impl<'a> Contents<'a> {
    pub(super) async fn new(
        folder: &'a Folder<'a>,
        round: &'a Round,
        copy: Option<&Mirrored>,
    ) -> Result<Self, ClientError> {
        let table = copy.map(|copy| &copy.state.table);
        let mut unread = Vec::new();
        if let Some(current) = table.and_then(|table| table.current_snapshot()) {
            let listed = folder.target.manifests(current).await?;
            unread.extend(listed.into_iter().map(|listed| listed.manifest));
        }
        let snapshots = table.iter().flat_map(|table| table.snapshots());
        let statistics = copy.iter().flat_map(|copy| copy.state.statistics());
        let statistics = statistics.filter_map(|file| folder.target.relative(file.path()).ok());
        Ok(Self {
            folder,
            round,
            snapshots: snapshots.map(|snapshot| (snapshot.id, Ok(()))).collect(),
            manifests: unread.iter().map(|one| (one.path.as_str().into(), Ok(()))).collect(),
            files: statistics.map(|path| (path.into(), Ok(()))).collect(),
            unread,
        })
    }

    pub(super) fn has_snapshot(&self, id: i64) -> bool {
        matches!(self.snapshots.get(&id), Some(Ok(())))
    }

    pub(super) fn has_file(&self, uri: &str) -> bool {
        let path = self.folder.source.relative(uri);
        path.is_ok_and(|path| matches!(self.files.get(path.as_str()), Some(Ok(()))))
    }

    /// Copies the files of a state's current snapshot and, `with_history`, what is left of the others. Those that an earlier state
    /// of the source had, as in `copy`, are not tried again. Returns the error for a lost file of the current snapshot.
    pub(super) async fn copy(
        &mut self,
        state: &State,
        copy: Option<&Mirrored>,
        with_history: bool,
    ) -> Result<Option<ClientError>, ClientError> {
        let current = state.table.current_snapshot_id();
        let is_wanted = |snapshot: &&Snapshot| {
            let is_new = copy.is_none_or(|copy| !copy.source_snapshots.contains(&snapshot.id));
            !self.snapshots.contains_key(&snapshot.id)
                && (Some(snapshot.id) == current || with_history && is_new)
        };
        let wanted: Vec<&Snapshot> = state.table.snapshots().iter().filter(is_wanted).collect();
        Box::pin(self.copy_snapshots(&wanted)).await?;
        if let Some(Err(loss)) = current.and_then(|id| self.snapshots.get(&id)) {
            let error = &loss.error;
            let status = lakeport_client::error::status_of(error).unwrap_or(404);
            let again = ClientError::refused(status, error.code(), &error.to_string());
            return Ok(Some(again.with_remedy(&error.remedy())));
        }
        let statistics = state.statistics().filter(|file| {
            self.has_snapshot(file.snapshot_id)
                && copy.is_none_or(|copy| !copy.source_statistics.contains(file.path()))
        });
        let paths = statistics.filter_map(|file| self.folder.source.relative(file.path()).ok());
        let paths: HashSet<Rc<str>> = paths.map(Rc::from).collect();
        self.copy_files(paths).await?;
        Ok(None)
    }

    /// Goes in the order of a writer: shares take a data file that is newer than its manifest for an overwritten one.
    async fn copy_snapshots(&mut self, snapshots: &[&Snapshot]) -> Result<(), ClientError> {
        let lists = self.read_lists(snapshots).await?;
        self.note_kept_files(&lists).await?;
        let mut paths = HashSet::new();
        let by_manifest = self.read_manifests(&lists, &mut paths).await?;
        self.copy_files(paths).await?;
        let outcomes = by_manifest.into_iter().map(|(uri, files)| {
            let outcome = first_loss(&self.files, &files);
            (Rc::clone(&uri), Some(uri.to_string()), outcome)
        });
        let outcomes = self.copy_complete(outcomes.collect()).await?;
        self.manifests.extend(outcomes);
        let uris: HashMap<i64, Option<&str>> =
            snapshots.iter().map(|one| (one.id, one.manifest_list())).collect();
        let outcomes = lists.by_snapshot.iter().map(|(id, manifests)| {
            let uri = uris.get(id).copied().flatten().map(str::to_owned);
            (*id, uri, first_loss(&self.manifests, manifests))
        });
        let outcomes = self.copy_complete(outcomes.collect()).await?;
        self.snapshots.extend(outcomes);
        Ok(())
    }

    fn parallel(&self) -> usize {
        self.folder.mirror.transfer.parallel()
    }

    async fn read_lists(&mut self, snapshots: &[&Snapshot]) -> Result<Lists, ClientError> {
        let source = &self.folder.source;
        let reads = stream::iter(snapshots)
            .map(|snapshot| async move { (snapshot, source.manifests(snapshot).await) });
        let mut reads = reads.buffer_unordered(self.parallel());
        let mut lists = Lists::default();
        while let Some((snapshot, read)) = reads.next().await {
            let listed = match unless_lost(snapshot.manifest_list().unwrap_or_default(), read)? {
                Ok(listed) => listed,
                Err(loss) => {
                    self.snapshots.insert(snapshot.id, Err(loss));
                    continue;
                }
            };
            let mut uris = Vec::with_capacity(listed.len());
            for manifest in listed.into_iter().map(|listed| listed.manifest) {
                let known = lists.manifests.get_key_value(manifest.path.as_str());
                let uri =
                    known.map_or_else(|| manifest.path.as_str().into(), |(uri, _)| Rc::clone(uri));
                lists.manifests.entry(Rc::clone(&uri)).or_insert((manifest, 0)).1 += 1;
                uris.push(uri);
            }
            lists.by_snapshot.push((snapshot.id, uris));
        }
        Ok(lists)
    }

    /// A new manifest may take over the files of one that its snapshot has dropped. The target has those already.
    async fn note_kept_files(&mut self, lists: &Lists) -> Result<(), ClientError> {
        let n_snapshots = lists.by_snapshot.len();
        let is_dropped = |manifest: &mut ManifestFile| {
            lists.manifests.get(manifest.path.as_str()).map_or(0, |(_, n)| *n) < n_snapshots
        };
        let dropped: Vec<ManifestFile> = self.unread.extract_if(.., is_dropped).collect();
        let target = &self.folder.target;
        let reads = stream::iter(&dropped).map(|manifest| target.live_files(manifest));
        let mut reads = reads.buffer_unordered(self.parallel());
        while let Some(paths) = reads.try_next().await? {
            self.files.extend(paths.into_iter().map(|path| (path.into(), Ok(()))));
        }
        Ok(())
    }

    /// Returns the files of each new manifest, and adds them to `paths`.
    async fn read_manifests(
        &mut self,
        lists: &Lists,
        paths: &mut HashSet<Rc<str>>,
    ) -> Result<Vec<(Rc<str>, Vec<Rc<str>>)>, ClientError> {
        let source = &self.folder.source;
        let new = lists.manifests.iter().filter(|(uri, _)| !self.manifests.contains_key(*uri));
        let new: Vec<_> = new.map(|(uri, (manifest, _))| (Rc::clone(uri), manifest)).collect();
        let reads = stream::iter(new)
            .map(|(uri, manifest)| async move { (uri, source.live_files(manifest).await) });
        let mut reads = reads.buffer_unordered(self.parallel());
        let mut by_manifest = Vec::new();
        while let Some((uri, read)) = reads.next().await {
            match unless_lost(&uri, read)? {
                Ok(live) => {
                    let shared = |path: String| {
                        let path = paths.get(path.as_str()).cloned().unwrap_or_else(|| path.into());
                        paths.insert(Rc::clone(&path));
                        path
                    };
                    by_manifest.push((uri, live.into_iter().map(shared).collect()));
                }
                Err(loss) => {
                    self.manifests.insert(uri, Err(loss));
                }
            }
        }
        Ok(by_manifest)
    }

    /// Returns the files that the source has lost, by path.
    async fn copy_paths(
        &self,
        paths: Vec<String>,
    ) -> Result<HashMap<String, Rc<Loss>>, ClientError> {
        let missing = Box::pin(self.folder.copy(paths, self.round)).await?;
        let losses = missing.into_iter().map(|missing| {
            let loss = Loss { file: missing.path.clone(), error: missing.error() };
            (missing.path, Rc::new(loss))
        });
        Ok(losses.collect())
    }

    async fn copy_files(&mut self, mut paths: HashSet<Rc<str>>) -> Result<(), ClientError> {
        paths.retain(|path| !self.files.contains_key(path));
        let mut losses = self.copy_paths(paths.iter().map(ToString::to_string).collect()).await?;
        for path in paths {
            let outcome = losses.remove(&*path).map_or(Ok(()), Err);
            self.files.insert(path, outcome);
        }
        Ok(())
    }

    /// Copies the manifests or lists, given by a key and a URI, of whose files none is lost.
    async fn copy_complete<K>(
        &self,
        all: Vec<(K, Option<String>, Outcome)>,
    ) -> Result<Vec<(K, Outcome)>, ClientError> {
        let mut paths = Vec::new();
        for (_, uri, outcome) in &all {
            let uri = uri.as_deref().filter(|_| outcome.is_ok());
            paths.push(uri.map(|uri| self.folder.source.relative(uri)).transpose()?);
        }
        let losses = self.copy_paths(paths.iter().flatten().cloned().collect()).await?;
        let outcomes = all.into_iter().zip(paths).map(|((key, _, outcome), path)| {
            let loss = path.and_then(|path| losses.get(&path).cloned());
            (key, loss.map_or(outcome, Err))
        });
        Ok(outcomes.collect())
    }

    /// Names the snapshots, references and statistics of a state that this round has found to be lost.
    pub(super) fn warn_of_losses(&self, state: &State) {
        let loss_of = |id: i64| self.snapshots.get(&id)?.as_ref().err();
        let losses: Vec<_> =
            state.table.snapshots().iter().filter_map(|one| loss_of(one.id)).collect();
        if !losses.is_empty() {
            let refs =
                state.table.refs().iter().filter(|(_, one)| loss_of(one.snapshot_id).is_some());
            let refs: BTreeSet<&str> = refs.map(|(name, _)| name.as_str()).collect();
            let mut what = counted(losses.len() as u64, "old snapshot");
            if !refs.is_empty() {
                what = format!("{what}, and the tags or branches {}", some_of(&refs));
            }
            let files = some_of(&losses.iter().map(|loss| loss.file.as_str()).collect());
            let text = format!("the copy lacks {what}, because the source can't provide {files}");
            self.round.warn(Advice::Unreadable, text);
        }
        let is_lost = |uri: &&str| {
            let path = self.folder.source.relative(uri);
            path.map_or(true, |path| matches!(self.files.get(path.as_str()), Some(Err(_))))
        };
        let statistics: BTreeSet<&str> =
            state.statistics().map(|one| one.path()).filter(is_lost).collect();
        if !statistics.is_empty() {
            let text = format!(
                "the copy lacks statistics, because the source can't provide {}",
                some_of(&statistics)
            );
            self.round.warn(Advice::Unreadable, text);
        }
    }
}

fn some_of(names: &BTreeSet<&str>) -> String {
    let named = Vec::from_iter(names.iter().copied().take(NAMED_MAX)).join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => named,
        n_more => format!("{named} and {n_more} more"),
    }
}
