//! The changes of an Iceberg table: the differences between the snapshots of consecutive versions.
//!
//! A file that came is added and one that went is removed. A file whose deletes changed is removed with its old vector
//! and added with its new one, as in a Delta log. Snapshots with the operation `replace` change no row and are skipped,
//! also when a rollback or a branch swap undoes them.
//! All files of a range are described by one schema, in one layout that fits them all: the table's latest schema, unless
//! the table has since been replaced with one that can't read them.

use super::changed_deletes::Affected;
use super::deletes::{DeleteIndex, may_apply};
use super::files::Files;
use super::gather::DeleteCaches;
use super::lookahead::Lookahead;
use super::range_manifests::{RangeManifests, Sides};
use super::remedy::Remedies;
use super::scan::{Part, scan_part};
use super::state::{IcebergSnapshot, IcebergState, LoadedIceberg, load_with, without_partitions};
use super::steps::{Step, UndoContext, add_steps};
use super::survey::{Survey, Surveyed};
use crate::changes::{Change, Changed, ChangesOf, Commits};
use crate::error::Error;
use crate::features::Feature;
use crate::kernel::{Cancel, FileAction, FileBatch};
use crate::limits::COMMITS_DEADLINE;
use crate::reader::TableReader;
use crate::snapshot::{Source, TableMetadata, TableProtocol, TableSnapshot};
use futures::future::BoxFuture;
use lakeport_iceberg_format::{Entry, ManifestFile};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use uuid::Uuid;

/// What consecutive versions of an Iceberg table did.
pub(crate) struct IcebergChanges {
    steps: Vec<Step>,
    manifests: RangeManifests,
    /// Partition specs whose equality deletes apply to the whole table.
    global_specs: BTreeSet<i32>,
    /// For each step.
    affected: Vec<Affected>,
    /// By the first step that each serves. It stays in use until the next, since a rollback may return to its versions.
    lookaheads: BTreeMap<usize, Lookahead>,
}

impl TableReader {
    /// How many versions before a branch swap the snapshot is looked for that its branch began at.
    pub const UNDONE_MAX: u64 = 64;

    /// As [`TableReader::commits_for`], for consecutive `versions` of an Iceberg table. `before` is
    /// the version that precedes them, unless they begin with 0. [`Commits::first`] has the schema
    /// of `latest` if that can read them. Fails with [`Error::Expired`] or
    /// [`Error::ChangesUnavailable`] for a version whose changes can't be known.
    pub fn iceberg_commits_for(
        &self,
        latest: IcebergState,
        before: Option<IcebergState>,
        undo: UndoContext,
        versions: Vec<IcebergState>,
        wanted: ChangesOf,
        client: Uuid,
    ) -> BoxFuture<'_, Result<Arc<Commits>, Error>> {
        Box::pin(async move {
            let files = self.cached_files_in(latest.table_ref()?).await?;
            let caches = Arc::clone(&self.deletes);
            let _permit = self.scan_limits.take(client).await?;
            let remedies = Remedies { table: latest.name.clone(), is_past: false };
            let look = move |cancel: &Cancel| {
                let files = files.until(cancel);
                let table = latest.read_metadata(&files)?;
                let mut steps = Vec::new();
                let mut previous = before.as_ref();
                for state in &versions {
                    add_steps(&mut steps, &files, &table, &undo, previous, state)?;
                    previous = Some(state);
                }
                let manifests = RangeManifests::read(&files, &steps)?;
                let survey = Survey::new(&files, &caches, &table, &steps, &manifests)?;
                let earlier = versions.iter().rev().chain(&before).collect();
                let described_by = survey.described_by(&latest, earlier)?;
                let Surveyed { affected, lookaheads, other } = survey.finish(described_by)?;
                let global_specs = without_partitions(&table);
                let changes =
                    IcebergChanges { steps, manifests, global_specs, affected, lookaheads };
                let loaded = load_with(&files, described_by, table, &caches, &other)?;
                let has_vectors =
                    other.has_deletes && changes.has_vectors(&files, &loaded.iceberg, &caches)?;
                let start = versions.first().map_or(0, |state| state.version);
                let described_by = described_by.clone();
                Ok(changes.into_commits(&files, start, described_by, loaded, has_vectors, wanted))
            };
            let commits = self.pool.run(COMMITS_DEADLINE, look).await;
            commits.map(Arc::new).map_err(|error| remedies.explain(error))
        })
    }

    /// The refusal of the changes from version `start` on, some of which have expired. It says where to resume. `states`
    /// are consecutive versions up to the latest.
    pub fn explain_expired_changes(
        &self,
        start: u64,
        states: Vec<IcebergState>,
    ) -> BoxFuture<'_, Error> {
        Box::pin(async move {
            let Some((Ok(table_ref), latest)) =
                states.last().map(|last| (last.table_ref(), last.clone()))
            else {
                return Error::Expired { version: start };
            };
            let files = self.files_in(table_ref);
            let look = move |cancel: &Cancel| {
                let files = files.until(cancel);
                let table = latest.read_metadata(&files)?;
                let is_known = |pair: &&[IcebergState]| {
                    let has_snapshot =
                        pair[1].snapshot_id.is_none_or(|id| table.snapshot(id).is_some());
                    has_snapshot
                        && add_steps(
                            &mut Vec::new(),
                            &files,
                            &table,
                            &UndoContext::default(),
                            Some(&pair[0]),
                            &pair[1],
                        )
                        .is_ok()
                };
                let earliest = states.windows(2).rev().take_while(is_known).last();
                let earliest = earliest.map_or(latest.version + 1, |pair| pair[1].version);
                Ok((earliest, earliest.min(latest.version)))
            };
            match self.pool.run(COMMITS_DEADLINE, look).await {
                Ok((earliest, snapshot)) => {
                    Error::ChangesExpired { version: start.max(earliest - 1), earliest, snapshot }
                }
                Err(error) => error,
            }
        })
    }
}

impl TableMetadata {
    /// Declares the change data feed that every Iceberg table has. Clients of the delta format read a feed only from a table that says
    /// it has one.
    pub fn declare_feed(&mut self, protocol: &mut TableProtocol) {
        const FEATURE: &str = "changeDataFeed";
        self.configuration.insert("delta.enableChangeDataFeed".to_owned(), "true".to_owned());
        match &mut protocol.writer_features {
            Some(features) if features.iter().any(|name| name == FEATURE) => {}
            Some(features) => features.push(FEATURE.to_owned()),
            None => protocol.min_writer_version = 4,
        }
    }
}

impl IcebergChanges {
    /// Whether a changed file has a deletion vector.
    fn has_vectors(
        &self,
        files: &Files,
        snapshot: &IcebergSnapshot,
        caches: &DeleteCaches,
    ) -> Result<bool, Error> {
        let mut has_vectors = false;
        self.give(files, snapshot, caches, &mut |change| {
            if let Changed::Files(_, batch) = &change.what {
                has_vectors |= batch.rows().any(|row| row.deletion_vector().is_some());
            }
            !has_vectors
        })?;
        Ok(has_vectors)
    }

    /// `loaded` has a layout that fits all files of the changes.
    fn into_commits(
        self,
        files: &Files,
        start: u64,
        described_by: IcebergState,
        mut loaded: LoadedIceberg,
        has_vectors: bool,
        wanted: ChangesOf,
    ) -> Commits {
        if wanted == ChangesOf::Rows {
            loaded.metadata.declare_feed(&mut loaded.protocol);
        }
        let first = TableSnapshot::of_iceberg(files.table.clone(), Arc::new(described_by), loaded);
        let mut features = first.schema_features();
        features.extend(has_vectors.then_some(Feature::DeletionVectors));
        Commits::of_iceberg(start, Arc::new(first), features, self)
    }

    /// Hands all changes to `give`, in the order of their versions, until it says no.
    pub(crate) fn give_all(
        &self,
        reader: &TableReader,
        described_by: &TableSnapshot,
        cancel: &Cancel,
        give: &mut dyn FnMut(Change) -> bool,
    ) -> Result<(), Error> {
        let Source::Iceberg(snapshot, _) = &described_by.source else {
            let what = "a Delta table has no Iceberg changes".to_owned();
            return Err(Error::Internal { what });
        };
        let files = snapshot.cached(&reader.files_in(described_by.table.clone()).until(cancel));
        self.give(&files, snapshot, &reader.deletes, give)
    }

    /// The data manifests that a step scans on one side, and the deletes that can apply to their files.
    /// `loaded` has the delete manifests of the side before, because consecutive sides share almost all.
    fn load_side(
        &self,
        files: &Files,
        caches: &DeleteCaches,
        sides: &Sides,
        side: usize,
        affected: &Affected,
        loaded: &mut HashMap<usize, Arc<DeleteIndex>>,
    ) -> Result<(Vec<ManifestFile>, DeleteIndex), Error> {
        let mut data = sides.data[side].clone();
        data.extend(sides.kept.iter().map(|at| self.manifests[*at].clone()));
        let deletes = &sides.deletes[side];
        loaded.retain(|at, _| deletes.binary_search(at).is_ok());
        let mut all = DeleteIndex::default();
        for &at in deletes {
            let manifest = &self.manifests[at];
            if data.is_empty() || !may_apply(manifest, affected.oldest) {
                continue;
            }
            let one = match loaded.remove(&at) {
                Some(one) => one,
                None => caches.index_of_one(files, manifest, &self.global_specs)?,
            };
            all.append(&one)?;
            loaded.insert(at, one);
        }
        Ok((data, all))
    }

    fn give(
        &self,
        files: &Files,
        snapshot: &IcebergSnapshot,
        caches: &DeleteCaches,
        give: &mut dyn FnMut(Change) -> bool,
    ) -> Result<(), Error> {
        let mut loaded = HashMap::new();
        let mut gatherer = snapshot.gatherer(files, caches);
        for (at, mut sides) in self.manifests.sides().enumerate() {
            let step = &self.steps[at];
            let affected = &self.affected[at];
            if let Some(lookahead) = self.lookaheads.get(&at) {
                gatherer.set_lookahead(Some(lookahead.clone()));
            }
            sides.kept.retain(|manifest| affected.has_manifest(*manifest));
            let kept = sides.kept.iter().map(|manifest| self.manifests[*manifest].path.as_str());
            let kept: HashSet<&str> = kept.collect();
            let is_wanted = |manifest: &ManifestFile, entry: &Entry<'_>| {
                let is_added = step.added_by().is_none_or(|id| entry.snapshot_id == Some(id));
                is_added
                    && (!kept.contains(manifest.path.as_str())
                        || affected.has_file(entry.file.path))
            };
            let mut prepare =
                |side| self.load_side(files, caches, &sides, side, affected, &mut loaded);
            let prepared = [prepare(0)?, prepare(1)?];
            let mut scan = |side: usize, each: &mut dyn FnMut(FileBatch) -> bool| {
                let part = Part {
                    // Each side's vectors are served from its own version.
                    version: [step.before_version, step.version][side],
                    timestamp: step.timestamp,
                    manifests: &prepared[side].0,
                    deletes: &prepared[side].1,
                    is_wanted: &is_wanted,
                };
                let scanned = scan_part(files, snapshot, &part, &mut gatherer, each);
                gatherer.forget_version();
                scanned.map_err(|error| snapshot.remedies.explain(error))
            };
            // How often each file was there before, and is not known to be there afterwards.
            let mut gone: HashMap<[u8; 16], u32> = HashMap::new();
            // The files before the step, if they fit into one batch.
            let mut whole_before = None::<FileBatch>;
            let mut n_batches = 0_usize;
            scan(0, &mut |batch| {
                for row in batch.rows() {
                    *gone.entry(step.identity(&row)).or_default() += 1;
                }
                n_batches += 1;
                whole_before = (n_batches == 1).then_some(batch);
                true
            })?;
            for (side, action) in [(1, FileAction::Add), (0, FileAction::Remove)] {
                if action == FileAction::Remove && gone.values().all(|n| *n == 0) {
                    break;
                }
                let mut goes_on = Ok(true);
                let mut each = |batch: FileBatch| {
                    let is_change = |row: &usize| {
                        if gone.is_empty() {
                            return action == FileAction::Add;
                        }
                        let count = gone.get_mut(&step.identity(&batch.row(*row)));
                        let was_there = count.filter(|n| **n > 0).map(|n| *n -= 1).is_some();
                        was_there == (action == FileAction::Remove)
                    };
                    let rows: Vec<usize> = (0..batch.len()).filter(is_change).collect();
                    goes_on = batch.take(&rows).map(|changed| {
                        changed.is_empty()
                            || give(Change {
                                version: step.version,
                                timestamp: step.timestamp,
                                what: Changed::Files(action, Box::new(changed)),
                            })
                    });
                    goes_on == Ok(true)
                };
                match whole_before.take_if(|_| action == FileAction::Remove) {
                    Some(batch) => {
                        each(batch);
                    }
                    None => scan(side, &mut each)?,
                }
                if !goes_on? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
