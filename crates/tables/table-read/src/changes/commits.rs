use crate::error::Error;
use crate::features::Feature;
use crate::iceberg::IcebergChanges;
use crate::kernel::{Cancel, CommitFacts, FileAction, KernelSnapshot, Loaded, load_later};
use crate::limits::{COMMITS_DEADLINE, COMMITS_MAX, NEW_STATES_MAX, TIMES_AHEAD};
use crate::log_files::ListedCommit;
use crate::reader::{At, TableReader};
use crate::schema::TableSchema;
use crate::snapshot::{Log, TableMetadata, TableProtocol, TableSnapshot};
use crate::table_ref::TableRef;
use futures::future::BoxFuture;
use lakeport_types::ReadView;
use std::ops::RangeInclusive;
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangesOf {
    /// Files that came and went with rows in them: what a stream of a table follows.
    Files,
    /// Rows, which is the change data feed. Where a writer did not write them down, files that came and went have them.
    Rows,
}

/// Commits that follow one another.
pub struct Commits {
    /// The version of the first of them.
    pub start: u64,
    /// The table as the first of them left it. For an Iceberg table, the version whose schema describes all their files.
    pub first: Arc<TableSnapshot>,
    /// What readers of plain Parquet files would get wrong, in the schema of any of them or in a file that is listed.
    pub features: Vec<Feature>,
    /// A protocol under which all of them are read correctly, for clients that take only one.
    pub protocol: TableProtocol,
    /// Those of which there is something to tell.
    pub(super) told: Vec<Commit>,
    /// Instead of `told`, for an Iceberg table.
    pub(super) iceberg: Option<IcebergChanges>,
}

impl Commits {
    /// The commits of a Delta table that list files, and which files each lists.
    pub(crate) fn with_files(&self) -> (Vec<ListedCommit>, Vec<&'static [FileAction]>) {
        let listing = self.told.iter().filter(|commit| !commit.files.is_empty());
        listing.map(|commit| (commit.listed, commit.files)).unzip()
    }

    pub(crate) fn of_iceberg(
        start: u64,
        first: Arc<TableSnapshot>,
        features: Vec<Feature>,
        changes: IcebergChanges,
    ) -> Self {
        Self {
            protocol: first.protocol.clone(),
            told: Vec::new(),
            iceberg: Some(changes),
            start,
            first,
            features,
        }
    }
}

/// What there is to tell of a commit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Commit {
    pub(super) listed: ListedCommit,
    /// Milliseconds since the epoch.
    pub(super) timestamp: i64,
    /// Which of its files are listed.
    pub(super) files: &'static [FileAction],
    /// Whether it replaced these.
    pub(super) has_protocol: bool,
    pub(super) has_metadata: bool,
}

impl TableReader {
    /// Looks at commits, from the first to the last version, for a client who gets no more than its
    /// part of the threads. There must be all of these versions. Fails with [`Error::CleanedUp`],
    /// [`Error::NoChangeData`] or [`Error::TooManyVersions`] if the range can't be served.
    pub fn commits_for<'a>(
        &'a self,
        table: &'a TableRef,
        versions: RangeInclusive<u64>,
        wanted: ChangesOf,
        client: Uuid,
    ) -> BoxFuture<'a, Result<Arc<Commits>, Error>> {
        Box::pin(async move {
            let (start, end) = versions.into_inner();
            if end.saturating_sub(start) >= COMMITS_MAX {
                return Err(Error::TooManyVersions { start, end });
            }
            let first = self.open(table, At::Version(start)).await?;
            let log = first.table.clone();
            let permit = self.scan_limits.take(client).await?;
            let found = self.look(first, end, wanted).await;
            drop(permit);
            match self.before_rebuild(&log).await? {
                Some(log) => self.commits_for(&log, start..=end, wanted, client).await,
                None => found.map(Arc::new),
            }
        })
    }

    async fn look(
        &self,
        first: Arc<TableSnapshot>,
        end: u64,
        wanted: ChangesOf,
    ) -> Result<Commits, Error> {
        let ahead = first.version.saturating_sub(TIMES_AHEAD);
        let listed = self.log_of(&first.table).between(ahead..=end).await?;
        let (commits, times) = with_times(&first, end, &listed.commits)?;
        let facts = self.commit_facts(&first, &commits, COMMITS_DEADLINE).await?;
        let run = move |cancel: &Cancel| {
            let mut look = Look::new(first, end, wanted)?;
            for ((commit, facts), time) in commits.into_iter().zip(facts).zip(times) {
                look.add(commit, &facts, time, cancel)?;
            }
            Ok(look.found)
        };
        self.pool.run(COMMITS_DEADLINE, run).await
    }
}

/// Returns the commits from `first` to `end`, and when their files were written, in milliseconds since the epoch. Each
/// counts as later than the one listed before it, whatever the clocks did.
fn with_times(
    first: &TableSnapshot,
    end: u64,
    listed: &[ListedCommit],
) -> Result<(Vec<ListedCommit>, Vec<i64>), Error> {
    let mut commits = Vec::new();
    let mut times = Vec::new();
    let mut time = i64::MIN;
    let mut next = first.version;
    for commit in listed {
        time = commit.written_ms().max(time.saturating_add(1));
        if commit.version < first.version {
            continue;
        }
        if commit.version != next {
            return Err(missing(first, next, commit.version));
        }
        commits.push(*commit);
        times.push(time);
        next += 1;
    }
    if next <= end {
        return Err(missing(first, next, end + 1));
    }
    Ok((commits, times))
}

/// A checkpoint may be left of a version whose commit was cleaned up.
fn missing(first: &TableSnapshot, version: u64, next: u64) -> Error {
    // Retained commits are not released in their order.
    if version == first.version || first.table.log_view != ReadView::Live {
        Error::CleanedUp { version, earliest: next }
    } else {
        Error::InvalidLog { what: format!("version {version} is missing") }
    }
}

/// What holds for the commits from one on that replaced the protocol or the metadata.
struct State {
    /// Whether writers write down which rows they change.
    has_feed: bool,
    /// Whether the time of a commit stands in it.
    has_own_times: bool,
}

impl State {
    fn new(protocol: &TableProtocol, metadata: &TableMetadata) -> Self {
        // The property means nothing to writers that don't know it.
        let features = protocol.writer_features.as_deref().unwrap_or_default();
        let is_known = matches!(protocol.min_writer_version, 4..=6)
            || features.iter().any(|f| f == "changeDataFeed");
        Self {
            has_feed: is_known && metadata.is_on("delta.enableChangeDataFeed"),
            has_own_times: metadata.is_on("delta.enableInCommitTimestamps"),
        }
    }
}

/// The look at all of the commits.
struct Look {
    log: Log,
    end: u64,
    wanted: ChangesOf,
    state: State,
    /// The kernel's snapshot of the last commit that replaced the state, if one has.
    kernel: Option<KernelSnapshot>,
    n_states: usize,
    found: Commits,
}

impl Look {
    fn new(first: Arc<TableSnapshot>, end: u64, wanted: ChangesOf) -> Result<Self, Error> {
        let log = first.log()?.clone();
        Ok(Self {
            state: State::new(&first.protocol, &first.metadata),
            kernel: None,
            log,
            end,
            wanted,
            n_states: 0,
            found: Commits {
                start: first.version,
                features: first.schema_features(),
                protocol: first.protocol.clone(),
                told: Vec::new(),
                iceberg: None,
                first,
            },
        })
    }

    fn add(
        &mut self,
        listed: ListedCommit,
        facts: &CommitFacts,
        time: i64,
        cancel: &Cancel,
    ) -> Result<(), Error> {
        let version = listed.version;
        let is_first = version == self.found.first.version;
        let is_new_state = !is_first && (facts.has_protocol || facts.has_metadata);
        if is_new_state {
            self.go_on_to(version, cancel)?;
        }
        let files = self.files_of(version, facts)?;
        if files.contains(&FileAction::Add) && facts.has_vectors {
            self.need(Feature::DeletionVectors);
        }
        if is_new_state || !files.is_empty() {
            let own_time = facts.own_time.filter(|_| self.state.has_own_times);
            self.found.told.push(Commit {
                listed,
                timestamp: own_time.unwrap_or(time),
                files,
                has_protocol: is_new_state && facts.has_protocol,
                has_metadata: is_new_state && facts.has_metadata,
            });
        }
        Ok(())
    }

    /// Takes up what a commit replaced.
    fn go_on_to(&mut self, version: u64, cancel: &Cancel) -> Result<(), Error> {
        self.n_states += 1;
        if self.n_states > NEW_STATES_MAX {
            return Err(Error::TooManyVersions { start: self.found.first.version, end: self.end });
        }
        let from = self.kernel.take().map_or_else(|| self.log.kernel(), Ok)?;
        let Loaded { kernel, protocol, metadata, .. } =
            load_later(&*self.log.engine, from, version, cancel)?;
        for feature in TableSchema::parse(&metadata)?.features() {
            self.need(feature);
        }
        self.state = State::new(&protocol, &metadata);
        self.kernel = Some(kernel);
        self.found.protocol = self.found.protocol.union(&protocol);
        Ok(())
    }

    fn need(&mut self, feature: Feature) {
        if !self.found.features.contains(&feature) {
            self.found.features.push(feature);
        }
    }

    /// Which files of a commit tell what is wanted.
    fn files_of(&self, version: u64, facts: &CommitFacts) -> Result<&'static [FileAction], Error> {
        const CAME_AND_WENT: &[FileAction] = &[FileAction::Add, FileAction::Remove];
        let changed: &[FileAction] = if facts.has_changes { CAME_AND_WENT } else { &[] };
        match self.wanted {
            ChangesOf::Files => Ok(changed),
            ChangesOf::Rows if !self.state.has_feed => Err(Error::NoChangeData { version }),
            // What was written down says the same, and more exactly.
            ChangesOf::Rows if facts.has_cdc => Ok(&[FileAction::Cdc]),
            ChangesOf::Rows if facts.is_idle_merge => Ok(&[]),
            ChangesOf::Rows if facts.lacks_sizes => Err(Error::ChangesUnavailable {
                version,
                why: "it does not record the sizes of its files; request changes from a later version".to_owned(),
            }),
            ChangesOf::Rows => Ok(changed),
        }
    }
}
