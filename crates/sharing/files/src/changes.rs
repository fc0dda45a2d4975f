//! Surveys a range of commits before their files are listed: each version's plan, and which files only had their
//! deletion vector replaced.

use crate::context::Context;
use crate::plan::Plan;
use crate::schema_changes::plans_of;
use crate::source_file::Vector;
use lakeport_table_read::{Changed, ChangesOf, Commits, Error, Feature, FileAction, FileBatch};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use uuid::Uuid;

/// Memory for the files of one commit and for the pairs of all.
const PAIRS_BYTES_MAX: usize = 64 << 20;

/// Bytes of one file of a pair apart from its texts.
const FILE_BYTES: usize = 256;

/// A request for changes, as far as a view depends on it.
#[derive(Clone, Copy, Debug)]
pub struct ChangesView {
    pub wanted: ChangesOf,
    /// Whether the client gets the metadata of every version. Otherwise it reads all files with one schema.
    pub with_metadata: bool,
    /// The client whose share of the threads is used.
    pub client: Uuid,
}

/// The vectors with which a commit added and removed one file.
#[derive(Default)]
struct Sides {
    added: Vec<Option<Vector>>,
    removed: Vec<Option<Vector>>,
}

/// Files that a commit removed and added again with another deletion vector. Clients of the delta format take the
/// difference of the two vectors for the change; for plain files the server must.
#[derive(Default)]
pub(crate) struct Pairs {
    pairs: HashMap<(u64, String), Sides>,
    pair_bytes: usize,
    /// The files of the commit that is being read.
    current: (u64, HashMap<String, Sides>),
    current_bytes: usize,
}

impl Sides {
    fn bytes(&self, path: &str) -> usize {
        let vectors = self.added.iter().chain(&self.removed).flatten();
        FILE_BYTES + path.len() + vectors.map(|v| v.path_or_inline.len()).sum::<usize>()
    }
}

impl Pairs {
    /// The vector of the opposite action, if a file is one of a pair. Only its rows have changed.
    pub(crate) fn opposite(
        &self,
        version: u64,
        action: Option<FileAction>,
        path: &str,
    ) -> Option<Option<&Vector>> {
        let pairs = Some(&self.pairs).filter(|pairs| !pairs.is_empty())?;
        let sides = pairs.get(&(version, path.to_owned()))?;
        let opposite = match action? {
            FileAction::Add => &sides.removed,
            FileAction::Remove => &sides.added,
            FileAction::Cdc => return None,
        };
        opposite.first().map(Option::as_ref)
    }

    /// Returns whether there is memory for more.
    pub(crate) fn add(&mut self, version: u64, action: FileAction, batch: &FileBatch) -> bool {
        if version != self.current.0 {
            self.end_commit(version);
        }
        for row in batch.rows().filter(|_| action != FileAction::Cdc) {
            let sides = self.current.1.entry(row.path().to_owned()).or_default();
            match action {
                FileAction::Add => sides.added.push(Vector::of(&row)),
                _ => sides.removed.push(Vector::of(&row)),
            }
            self.current_bytes += sides.bytes(row.path());
        }
        self.pair_bytes + self.current_bytes <= PAIRS_BYTES_MAX
    }

    pub(crate) fn end_commit(&mut self, next: u64) {
        let (version, files) = std::mem::replace(&mut self.current, (next, HashMap::new()));
        self.current_bytes = 0;
        for (path, sides) in files {
            if let ([added], [removed]) = (&sides.added[..], &sides.removed[..])
                && (added.is_some() || removed.is_some())
            {
                self.pair_bytes += sides.bytes(&path);
                self.pairs.insert((version, path), sides);
            }
        }
    }
}

/// The plan of each version from which on the metadata is another, and the pairs. `head` is made fit to read all files
/// if the client uses one schema for them.
pub(crate) async fn survey(
    context: &Context,
    commits: &Arc<Commits>,
    request: ChangesView,
    head: &mut Plan,
) -> Result<(BTreeMap<u64, Arc<Plan>>, Pairs), Error> {
    let reader = &context.reader;
    let start = commits.first.version;
    let mut plans = BTreeMap::new();
    let mut pairs = Pairs::default();
    if head.iceberg.is_none() {
        let first = context.plan(&commits.first).await?;
        plans = plans_of(reader, commits, request.client, &context.options).await?;
        plans.insert(start, Arc::new(first));
    }
    let has_vectors = commits.features.contains(&Feature::DeletionVectors);
    let applies_vectors = head.is_plain || context.options.applies_vectors();
    if applies_vectors && has_vectors && request.wanted == ChangesOf::Rows {
        let mut changes = reader.changes_for(commits, request.client).await?;
        while let Some(change) = changes.next().await.transpose()? {
            let end = change.version;
            if let Changed::Files(action, batch) = change.what
                && !pairs.add(end, action, &batch)
            {
                return Err(Error::TooManyVersions { start, end });
            }
        }
        pairs.end_commit(0);
    }
    if !request.with_metadata {
        // Files in the table's own schema are the client's to match, unless a filter depends on their partitions.
        let is_adopted = head.is_plain || head.is_filtered;
        for plan in plans.values().filter(|_| is_adopted) {
            adopt(head, plan)?;
        }
        plans.clear();
    }
    Ok((plans, pairs))
}

/// Prepares `head` for reading the files of another version.
fn adopt(head: &mut Plan, other: &Plan) -> Result<(), Error> {
    let partitions = |plan: &Plan| -> Vec<String> {
        let partitions = plan.partitions.iter();
        partitions.map(|at| plan.fields[*at].physical.clone()).collect()
    };
    if partitions(head) != partitions(other) || (other.is_mapped && !head.is_mapped) {
        return Err(Error::ChangesUnavailable {
            version: other.version,
            why: "its partition columns or its column mapping differ from those of the latest; request changes from a later version".to_owned(),
        });
    }
    if other.checks_layout || other.fingerprint != head.fingerprint {
        head.check_layout();
    }
    Ok(())
}
