//! The files of one commit, and what is known of their rows under each filter.

use super::keys::ErasureKeys;
use super::survivors::Survivors;
use crate::changes::Pairs;
use crate::checks::Digest;
use crate::context::Context;
use crate::plan::Plan;
use crate::source_file::SourceFile;
use lakeport_sharing_policy::schema::cache_key;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::{Changed, Commits, Error, FileAction};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use uuid::Uuid;

/// The files of a commit that are examined. A listing compares the two sides of every commit up to this size.
const FILES_MAX: usize = 4_096;

/// The changes of one version, as requests list them.
pub struct CommitListing {
    pub version: u64,
    /// The files that it added and removed; `None` if they can't be listed.
    pub files: Option<Arc<Commits>>,
    /// The change data feed of a Delta table that has one.
    pub feed: Option<Arc<Commits>>,
    /// Whether listing it needs files that the erasure deletes.
    pub needs_erased_metadata: bool,
}

/// The rows of a file that pass one filter.
#[derive(Default)]
pub(super) struct Rows {
    /// It is 0 if there are none.
    pub(super) sum: Digest,
    /// The one of the entry's `sources` that has them.
    pub(super) source: usize,
    pub(super) survivors: Option<Arc<Survivors>>,
}

/// One action of a commit on a file.
pub(super) struct Entry {
    pub(super) key: u64,
    pub(super) action: FileAction,
    pub(super) file: SourceFile,
    pub(super) is_erased: bool,
    pub(super) is_in_stream: bool,
    pub(super) is_in_feed: bool,
    /// The file itself, or its substitutes after an earlier erasure.
    pub(super) sources: Vec<SourceFile>,
    /// By the position of the filter.
    pub(super) rows: HashMap<usize, Rows>,
    /// Whether the filters that `rows` lacks are known to pass no row.
    pub(super) is_complete: bool,
}

impl Entry {
    /// Returns the digest of the rows that pass a filter, if it is known.
    pub(super) fn sum(&self, filter: usize) -> Option<Digest> {
        self.rows.get(&filter).map(|rows| rows.sum).or(self.is_complete.then_some(0))
    }
}

/// A commit whose changes need erased files.
pub(super) struct Commit {
    pub(super) version: u64,
    /// `None` if they can't be listed, or are too many.
    pub(super) entries: Option<Vec<Entry>>,
    /// Whether its files have no column that the latest version lacks, so that rows can be compared.
    pub(super) has_current_columns: bool,
    /// Whether nobody can list it after the erasure.
    pub(super) becomes_unlisted: bool,
    /// The positions of the filters for which it is known to change no row.
    pub(super) unchanged_for: HashSet<usize>,
}

/// Whether a version has only columns and partitions that a later one has too, possibly under another name.
fn has_columns_of(earlier: &Plan, later: &Plan) -> bool {
    let stored = |field: &Field| {
        let unnamed = Field { name: String::new(), ..field.clone() };
        serde_json::json!(cache_key(&unnamed)).to_string()
    };
    let partitions = |plan: &Plan| -> Vec<String> {
        plan.partitions.iter().map(|at| stored(&plan.fields[*at])).collect()
    };
    let current: HashSet<String> = later.fields.iter().map(stored).collect();
    partitions(earlier) == partitions(later)
        && earlier.fields.iter().all(|field| current.contains(&stored(field)))
}

/// Reads the commits of a table.
pub(super) struct CommitReader<'a> {
    pub(super) context: &'a Context,
    /// The plan of the latest version.
    pub(super) plan: &'a Plan,
    pub(super) keys: ErasureKeys,
    /// The [`object_key`] of each file that outlives the erasure.
    pub(super) live: &'a HashSet<u64>,
}

/// Identifies the object of a file.
pub(super) fn object_key(
    keys: &ErasureKeys,
    context: &Context,
    file: &SourceFile,
) -> Result<u64, Error> {
    Ok(u64::from_le_bytes(keys.hash(&serde_json::json!(file.locate(&context.table)?))))
}

/// What [`CommitReader`] has found in a commit.
#[derive(Default)]
struct Files {
    /// Up to one more than [`FILES_MAX`].
    listed: Vec<(FileAction, SourceFile)>,
    pairs: Pairs,
    has_erased: bool,
    has_vectors: bool,
}

impl Commit {
    /// Returns a commit of which nothing is known.
    pub(super) fn unlisted(version: u64) -> Self {
        Self {
            version,
            entries: None,
            has_current_columns: false,
            becomes_unlisted: true,
            unchanged_for: HashSet::new(),
        }
    }

    pub(super) fn entries(&self) -> &[Entry] {
        self.entries.as_deref().unwrap_or_default()
    }

    pub(super) fn removes_files(&self) -> bool {
        self.entries().iter().any(|entry| entry.action == FileAction::Remove)
    }
}

impl CommitReader<'_> {
    fn is_erased(&self, file: &SourceFile) -> Result<bool, Error> {
        let key = object_key(&self.keys, self.context, file)?;
        Ok(file.deleted.is_some() || file.only.is_some() || !self.live.contains(&key))
    }

    /// Adds the change data files of a commit to `found`, or else all its other files.
    async fn list(
        &self,
        commits: &Arc<Commits>,
        wants_change_data: bool,
        found: &mut Files,
    ) -> Result<(), Error> {
        let mut changes = self.context.reader.changes_for(commits, Uuid::nil()).await?;
        while let Some(change) = changes.next().await.transpose()? {
            let Changed::Files(action, batch) = change.what else { continue };
            if (action == FileAction::Cdc) != wants_change_data {
                continue;
            }
            if found.listed.len() <= FILES_MAX {
                found.pairs.add(change.version, action, &batch);
            }
            for row in batch.rows() {
                let file = SourceFile::of(&row, Some(action));
                found.has_erased |= self.is_erased(&file)?;
                found.has_vectors |= file.deleted.is_some();
                if found.listed.len() <= FILES_MAX {
                    found.listed.push((action, file));
                }
            }
        }
        Ok(())
    }

    fn entry(&self, version: u64, action: FileAction, file: SourceFile) -> Result<Entry, Error> {
        Ok(Entry {
            key: self.keys.of_file(&self.context.table, version, action, &file)?,
            is_erased: self.is_erased(&file)?,
            is_in_stream: action != FileAction::Cdc && file.only.is_none(),
            is_in_feed: true,
            sources: Vec::new(),
            rows: HashMap::new(),
            is_complete: false,
            action,
            file,
        })
    }

    /// Returns `None` if there are too many files, or two that a record could not tell apart.
    fn entries(&self, version: u64, mut found: Files) -> Result<Option<Vec<Entry>>, Error> {
        if found.listed.len() > FILES_MAX {
            return Ok(None);
        }
        found.pairs.end_commit(0);
        let has_change_data = found.listed.iter().any(|(action, _)| *action == FileAction::Cdc);
        let mut entries = Vec::new();
        for (action, file) in found.listed {
            let opposite = found.pairs.opposite(version, Some(action), &file.path);
            if let Some(vector) = opposite.flatten().filter(|_| !has_change_data) {
                let changed = SourceFile { only: Some(vector.clone()), ..file.clone() };
                entries.push(self.entry(version, action, changed)?);
            }
            let is_in_feed = action == FileAction::Cdc || (!has_change_data && opposite.is_none());
            entries.push(Entry { is_in_feed, ..self.entry(version, action, file)? });
        }
        let keys: HashSet<u64> = entries.iter().map(|entry| entry.key).collect();
        Ok((keys.len() == entries.len()).then_some(entries))
    }

    /// Returns a commit, unless the erasure leaves it as it is. If it only adds files, their [`object_key`]s are added to `appended`.
    pub(super) async fn read(
        &self,
        listing: &CommitListing,
        appended: &mut HashSet<u64>,
    ) -> Result<Option<Commit>, Error> {
        let version = listing.version;
        let Some(commits) = &listing.files else {
            return Ok(Some(Commit::unlisted(version)));
        };
        let mut found = Files::default();
        self.list(commits, false, &mut found).await?;
        if found.listed.iter().all(|(action, _)| *action == FileAction::Add) {
            for (_, file) in &found.listed {
                appended.insert(object_key(&self.keys, self.context, file)?);
            }
        }
        if let Some(feed) = &listing.feed {
            self.list(feed, true, &mut found).await?;
        }
        // An Iceberg table's vectors are computed from its delete files.
        let becomes_unlisted =
            listing.needs_erased_metadata || (found.has_vectors && self.plan.iceberg.is_some());
        if !found.has_erased && !becomes_unlisted {
            return Ok(None);
        }
        let own_plan = Plan::unbound(&commits.first, &self.context.options)?;
        Ok(Some(Commit {
            entries: self.entries(version, found)?,
            has_current_columns: has_columns_of(&own_plan, self.plan),
            becomes_unlisted,
            ..Commit::unlisted(version)
        }))
    }
}
