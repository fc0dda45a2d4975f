//! Keeps the tables of a schema in step with its source.
//!
//! A discovered table is an ordinary row of the share, so requests of recipients never list anything. One node polls; any
//! node may run a round at the same time, because each command is based on the revision of the share that it was computed
//! from. A failed listing changes nothing.

mod round;
mod successors;
mod views;

use super::source::{is_delta, is_excluded, key_prefix, source_location};
use super::terms::Terms;
use crate::access::Difference;
use crate::error::AdminError;
use crate::table_check::Source;
use bytes::Bytes;
use lakeport_catalog::MetadataReader;
use lakeport_gateway::Gateway;
use lakeport_gateway::audit::{Api, AuditLog, Changes, Event};
use lakeport_iam::Action;
use lakeport_jobs::{Failure, JobSet};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::limits::{COMMAND_BYTES_MAX, TABLES_PER_SHARE_MAX};
use lakeport_metadata::control::{
    CatalogName, ControlView, Publishing, SchemaSource, Share, SharedTable, TableSource,
    basis_revision, check_shared_name, fold_name,
};
use lakeport_object::{BucketHandle, Engine, ListObjects, ObjectsPage};
use lakeport_proto::control::{
    AlterTable, EntryRow, NewTable, Reason, TableOptions, UpdateShare, command, outcome,
};
use lakeport_restrictions::{bound_table, own};
use lakeport_settings::SHARING_DISCOVERY_INTERVAL;
use lakeport_sharing_pipeline::Pipeline;
use lakeport_sharing_policy::access::exemption::{has_restrictions, needs_exemption};
use lakeport_sharing_policy::access::lineage;
use lakeport_sharing_policy::access::sources::{CANDIDATES_MAX, covers_bucket, entries};
use lakeport_sharing_policy::access::withheld::{Candidate, Rows, Withheld};
use lakeport_table_read::Error as TableError;
use lakeport_types::{BucketName, ErrorClass, HasClass};
use prost::Message;
use round::Round;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use successors::Followed;
use tokio::time::Instant;
use uuid::Uuid;

/// How often due sources are looked for, and a namespace is compared with its schema.
const TICK: Duration = Duration::from_secs(1);
/// How often a namespace is compared while the catalog does not change, for tables that could not be read before.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// A source rests this many times as long as its last round took, so a large one takes a twentieth of a thread.
const REST_FACTOR: u32 = 20;
/// Longest rest, however slow that round was.
const REST_MAX: Duration = Duration::from_secs(600);
/// Time for reading new tables in one round. The others follow in the next.
const READING_MAX: Duration = Duration::from_secs(10);
/// Listing pages for one prefix, which may also hold plain objects.
const PAGES_MAX: usize = 100;
/// Tables that one command removes: with the longest names they fill a quarter of it.
const REMOVALS_MAX: usize = 128;
pub(super) const NO_LOG: &str =
    "it has no _delta_log folder: if tables are nested in it, share it as a prefix of its own";
const OTHER_BUCKET: &str = "its files are outside the warehouse's bucket, and the namespace was not shared with permission to \
    read other buckets: add it by name, or have somebody who may read them pass `--reattach 'SCHEMA/*'` to `lakeport share update`";

/// Who makes these changes, in the audit log. No user can have this name.
const AUDIT_PRINCIPAL: &str = "lakeport:discovery";

/// Finds the tables of shared namespaces and prefixes.
pub struct ShareDiscovery {
    gateway: Arc<Gateway>,
    sharing: Arc<Pipeline>,
    engine: Engine,
    audit: Arc<dyn AuditLog>,
    pub(crate) metadata: MetadataReader,
}

/// Tables of a source by name, or why they can't be shared.
type Candidates = BTreeMap<String, Result<TableSource, String>>;

/// A schema with a source.
struct Watched {
    due: Instant,
    rest: Duration,
    is_delta: bool,
    /// The revisions of the catalog and the shares at its last round that succeeded.
    revisions: Option<(u64, u64)>,
}

impl ShareDiscovery {
    /// It does nothing until it is run or asked.
    pub fn new(
        gateway: Arc<Gateway>,
        sharing: Arc<Pipeline>,
        engine: Engine,
        audit: Arc<dyn AuditLog>,
    ) -> Arc<Self> {
        let metadata = MetadataReader::new(engine.clone());
        Arc::new(Self { gateway, sharing, engine, audit, metadata })
    }

    /// Starts the jobs that poll all sources and shared views whenever `is_leader` holds.
    pub fn start(
        self: &Arc<Self>,
        jobs: &mut JobSet,
        is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    ) {
        self.start_following_views(jobs, Arc::clone(&is_leader));
        let state = (Arc::clone(self), is_leader);
        jobs.spawn("share-discovery", &state, |(discovery, is_leader), job| async move {
            job.allow_long_rounds();
            let mut watched = BTreeMap::new();
            let mut revision = 0;
            let mut followed = Followed::default();
            loop {
                job.round_after(TICK, async {
                    let view = discovery.gateway.metadata().control(Freshness::Confirmed);
                    Box::pin(discovery.follow_outdated()).await?;
                    if is_leader() && !view.await?.is_read_only() {
                        Box::pin(discovery.poll_successors(&mut followed)).await?;
                        Box::pin(discovery.poll(&mut watched, &mut revision)).await
                    } else {
                        Ok(())
                    }
                })
                .await;
            }
        });
    }

    /// Runs a round for each source that is due. `revision` is that of the shares that `watched` was read from.
    async fn poll(
        &self,
        watched: &mut BTreeMap<(Uuid, String), Watched>,
        revision: &mut u64,
    ) -> Result<(), Failure> {
        let view = self.gateway.metadata().control(Freshness::Confirmed).await?;
        if view.shares_revision() != *revision {
            (*watched, *revision) = (sources(&view, watched)?, view.shares_revision());
        }
        let prefix_interval = SHARING_DISCOVERY_INTERVAL.get(&view);
        let revisions = Some((view.catalog_revision(), *revision));
        drop(view);
        for ((share, schema), source) in watched {
            let began = Instant::now();
            let is_idle = !source.is_delta && source.revisions == revisions;
            if began < source.due || (is_idle && began < source.due + IDLE_INTERVAL) {
                continue;
            }
            source.revisions = match self.round(*share, schema).await {
                Ok(true) => revisions,
                Ok(false) => {
                    source.revisions = None;
                    continue;
                }
                Err(error) => {
                    tracing::warn!(%error, %share, schema, "failed to discover the tables of a shared schema");
                    None
                }
            };
            let rest = next_rest(source.rest, began.elapsed());
            source.rest = rest;
            source.due = began + if source.is_delta { rest.max(prefix_interval) } else { rest };
        }
        Ok(())
    }

    /// Adds and removes tables of one schema. `false` if another round has more to do.
    pub(crate) async fn round(&self, share: Uuid, schema: &str) -> Result<bool, AdminError> {
        let view = crate::request::control(&self.gateway, Freshness::Linearizable).await?;
        let source = view.schema(share, schema)?.and_then(|schema| schema.source);
        let (Some(share), Some(source)) = (view.share_by_id(share)?, source) else {
            return Ok(true);
        };
        let tables = view.tables(share.id, None, usize::MAX)?;
        let mut rows = Rows::of(&view, share.id)?;
        let withheld = Withheld::of(&view, share.id, &tables, &mut rows, schema, &source)?;
        let mut round = Round {
            withheld,
            rows,
            former: source.former.clone(),
            has_restrictions: has_restrictions(&view, share.id)?,
            tables: &tables,
            view: &view,
            share: &share,
            schema,
            source: &source,
            command: UpdateShare::default(),
            skipped: Vec::new(),
            is_done: true,
        };
        match self.candidates(&view, &source).await {
            Ok(mut candidates) => {
                round.withhold(&mut candidates)?;
                let taken = round.compare(&mut candidates)?;
                self.add(&mut round, candidates, &taken).await;
                round.skip_overlapping(self.gateway.clock().wall())?;
            }
            Err(error) if error.class() == ErrorClass::InvalidInput => {
                round.skip("*", &error.body().message)
            }
            Err(error) => return Err(error),
        }
        let is_done = round.is_done;
        let command = round.finish(|| Uuid::from_bytes(self.gateway.random().uuid_bytes()))?;
        Ok(self.commit(&view, &share, schema, command).await? && is_done)
    }

    /// `false` if the share has changed since it was read.
    async fn commit(
        &self,
        view: &ControlView,
        share: &Share,
        schema: &str,
        mut update: UpdateShare,
    ) -> Result<bool, AdminError> {
        if update == UpdateShare::default() {
            return Ok(true);
        }
        let added: Vec<String> = update.add_tables.iter().map(|t| t.name.clone()).collect();
        let removed: Vec<String> = update.remove_tables.iter().map(|t| t.table.clone()).collect();
        let is_view = |table: &&AlterTable| table.options.iter().any(|o| o.view.is_some());
        let followed = update.alter_tables.iter().find(is_view);
        let followed = followed.map(|table| format!("schema={schema:?} view={:?}", table.table));
        update.share_id = Bytes::copy_from_slice(share.id.as_bytes());
        update.based_on = basis_revision(share.revision);
        let command = command::Kind::UpdateShare(update);
        let difference = Difference::of_command(view, &command, self.gateway.clock().wall())?;
        match crate::request::submit(&self.gateway, command, crate::request::Origin::Discovery)
            .await?
        {
            outcome::Kind::Refused(refused) if refused.reason() == Reason::StaleRevision => {
                Ok(false)
            }
            outcome::Kind::Refused(refused) => Err(AdminError::refused(&refused, &share.name)),
            _ if crate::plan::is_planning() => Ok(true),
            _ => {
                tracing::info!(
                    share = share.name,
                    schema,
                    ?added,
                    ?removed,
                    "updated a shared schema from its source"
                );
                let detail = (!added.is_empty() || !removed.is_empty())
                    .then(|| format!("schema={schema:?} added={added:?} removed={removed:?}"));
                if let Some(detail) = detail.or(followed) {
                    self.record(share, detail, difference.map(|found| found.recorded())).await;
                }
                Ok(true)
            }
        }
    }

    async fn record(&self, share: &Share, detail: String, changes: Option<Changes>) {
        let event = Event {
            request_id: self.gateway.random().next_u64(),
            api: Api::Admin,
            method: http::Method::PATCH,
            action: Some(Action::DeltaSharingUpdateShare),
            principal: Some(AUDIT_PRINCIPAL.to_owned()),
            share: Some(share.name.clone()),
            detail,
            changes: changes.into_iter().map(Arc::new).collect(),
            status: Some(200),
            is_complete: true,
            time_ms: self.gateway.clock().wall().0,
            ..Event::default()
        };
        self.audit.end_change(event).await;
    }

    /// Reads the new tables, and adds those that can be shared.
    async fn add(&self, round: &mut Round<'_>, new: Candidates, taken: &BTreeSet<String>) {
        let mut spellings = BTreeMap::<String, usize>::new();
        for (name, _) in new.iter().filter(|(_, table)| table.is_ok()) {
            *spellings.entry(fold_name(name)).or_default() += 1;
        }
        let n_staying = round.share.n_tables as usize - round.command.remove_tables.len();
        let began = Instant::now();
        let mut bytes = 0;
        let mut former = BTreeMap::new();
        if !new.is_empty() {
            // A table that was added by name, dropped and registered again can be discovered too.
            let named = round.tables.iter().filter(|table| lineage::restricts_discovery(table));
            let named = named.map(|table| table.options.schema_binding.clone());
            former = lineage::bindings(&[round.former.clone(), named.collect()].concat());
        }
        for (name, table) in new {
            let n_added = round.command.add_tables.len();
            if n_added > 0 && (began.elapsed() > READING_MAX || bytes > COMMAND_BYTES_MAX / 4) {
                round.is_done = false;
                break;
            }
            let folded = fold_name(&name);
            let rename = "rename it, or add it under another name";
            let table = table.and_then(|table| match check_shared_name(&name) {
                Err(problem) => Err(format!("a shared table's name {problem}: {rename}")),
                Ok(()) if taken.contains(&folded) || spellings[&folded] > 1 => Err(format!(
                    "another table or volume has the same name, ignoring case: {rename}"
                )),
                Ok(()) if n_staying + n_added >= TABLES_PER_SHARE_MAX as usize => {
                    Err(format!("the share has reached the limit of {TABLES_PER_SHARE_MAX} tables"))
                }
                Ok(()) => Ok(table),
            });
            let table = match table {
                Ok(table) => self.new_table(round, &name, table, &former).await,
                Err(reason) => Err(AdminError::invalid(reason)),
            };
            match table {
                Ok(table) => {
                    bytes += table.encoded_len();
                    round.command.add_tables.push(table);
                }
                Err(error)
                    if round
                        .predecessor(&name)
                        .is_some_and(|old| old.is_declared() && !needs_exemption(&old.options)) =>
                {
                    let remedy = "to replace the table's own options, add it by name";
                    round.skip(&name, &format!("{}; {remedy}", error.body().message));
                }
                Err(error) => round.skip(&name, &error.body().message),
            }
        }
    }

    async fn new_table(
        &self,
        round: &Round<'_>,
        name: &str,
        table: TableSource,
        former: &BTreeMap<String, String>,
    ) -> Result<NewTable, AdminError> {
        if table.is_delta() && matches!(round.share.publishing, Publishing::Reference(_)) {
            return Err(AdminError::invalid(
                "the share follows a branch or tag, and a Delta table has none: put it into another share",
            ));
        }
        let predecessor = round.predecessor(name);
        let mut terms = Terms::default();
        if predecessor.is_none()
            && round.rows.waiting(round.schema, round.source, name).next().is_some()
        {
            return Err(AdminError::invalid(
                "its options in a restored backup and its later ones can't be compared: add it by name",
            ));
        }
        terms.options.own =
            Some(predecessor.and_then(|old| old.options.own.clone()).unwrap_or_default());
        terms.options.lineage = predecessor
            .filter(|old| old.is_declared())
            .map(|old| lineage::inherited(round.view, old))
            .transpose()?;
        let mut terms = terms.derived(
            &own::of_source(round.source),
            &round.share.rule.clone().unwrap_or_default(),
        )?;
        if round.has_restrictions
            && needs_exemption(&terms.options)
            && !round.rows.admits(round.schema, round.source, name)
        {
            return Err(AdminError::invalid(super::withheld::reason(round.schema, name)));
        }
        let table = Source::find(round.view, round.schema, name, table)?;
        let sharing = &self.sharing;
        let options = &mut terms.options;
        // Only its log tells that a Delta table is a copy of a restricted one.
        if table.table.is_delta() && round.withheld.has_ids() {
            let found = sharing.validator.identify(&table.table, options).await;
            let (id, _) = found.map_err(|error| table.unreadable(&error))?;
            if let Some(reason) =
                round.withheld.reason(Candidate { name, id: Some(&id), ..Candidate::default() })
            {
                return Err(AdminError::invalid(reason));
            }
        }

        if let Some(old) =
            predecessor.filter(|old| old.start_version > 0 || old.options.start_was_current)
        {
            // The number of a version means nothing in another table.
            let (id, latest) = sharing
                .validator
                .identify(&table.table, options)
                .await
                .map_err(|error| table.unreadable(&error))?;
            terms.start_version =
                if lineage::own_id(old) == Some(id) { old.start_version } else { latest };
            options.start_was_current = true;
        }
        self.bind(round, &table, options, former).await?;
        table.identify(sharing, options).await?;
        let id = lineage::known_id(&table.table, options);
        if id.is_some_and(|id| lineage::had_other_holder(&round.former, name, &id)) {
            options.lineage.get_or_insert_default().is_successor = true;
        }
        terms.validate(table.table.is_delta())?;
        Ok(NewTable {
            discovered: true,
            ..table.into_row(Uuid::from_bytes(self.gateway.random().uuid_bytes()), &terms)
        })
    }

    /// Binds the options of a new table to its columns. `former` has the bindings of tables that were shared before.
    async fn bind(
        &self,
        round: &Round<'_>,
        table: &Source,
        options: &mut TableOptions,
        former: &BTreeMap<String, String>,
    ) -> Result<(), AdminError> {
        let sharing = &self.sharing;
        let absent = super::rule::absent_columns(options).to_vec();
        if !former.is_empty()
            && let Ok((id, _)) = sharing.validator.identify(&table.table, options).await
            && let Some(earlier) = former.get(&id)
            && let Ok(bound) =
                sharing.validator.bind(&table.table, options, None, earlier, None, &absent).await
        {
            // A table that returns may have dropped a masked column.
            options.schema_binding = bound;
        }
        if options.inherited.is_some() && options.schema_binding.is_empty() {
            let bound =
                sharing.validator.bind(&table.table, options, None, "", None, &absent).await;
            options.schema_binding = bound.map_err(|error| match error {
                TableError::InvalidView { what } if round.share.rule.is_some() => {
                    let cause = what.split(". ").next().unwrap_or_default();
                    AdminError::invalid(format!("{cause}; {}", super::rule::REMEDY))
                }
                error => table.unreadable(&error),
            })?;
        }
        table.check(sharing, "", options).await?;
        if let Some(earlier) = bound_table(&options.schema_binding).and_then(|id| former.get(&id)) {
            let carried =
                sharing.validator.carry_binding(&table.table, options, None, earlier).await;
            options.schema_binding = carried.map_err(|error| match error {
                TableError::InvalidView { .. } => AdminError::invalid(
                    "a listed or filtered column was renamed, replaced or given another type since it was last shared: \
                     check it, and add it by name, or set the column list and filters of the source again",
                ),
                error => table.unreadable(&error),
            })?;
        }
        Ok(())
    }

    /// The tables of a source that are not excluded.
    async fn candidates(
        &self,
        view: &ControlView,
        source: &SchemaSource,
    ) -> Result<Candidates, AdminError> {
        if view.bucket(&source.bucket)?.is_none_or(|bucket| bucket.id.0 != source.bucket_id) {
            let reason = "the bucket was deleted: to share the new one with the same options, pass `--reattach 'SCHEMA/*'` to `lakeport share update`";
            return Ok([("*".to_owned(), Err(reason.to_owned()))].into());
        }
        if !is_delta(source) {
            return catalog_tables(view, source);
        }
        let bucket = self.bucket(&source.bucket).await?;
        let prefix = key_prefix(source);
        let mut found = Candidates::new();
        for name in self.folders(&bucket, source).await? {
            if is_hidden(&name) || is_excluded(source, &name) {
                continue;
            }
            let location = format!("{prefix}{name}");
            let table = if self.has_log(&bucket, &format!("{location}/")).await? {
                Ok(TableSource::at(&source.bucket, &location))
            } else {
                Err(NO_LOG.to_owned())
            };
            found.insert(name, table);
        }
        Ok(found)
    }

    /// Returns the table that has a name in a source.
    pub(crate) async fn find(
        &self,
        view: &ControlView,
        source: &SchemaSource,
        name: &str,
    ) -> Result<Option<TableSource>, AdminError> {
        if view.bucket(&source.bucket)?.is_none_or(|bucket| bucket.id.0 != source.bucket_id) {
            return Ok(None);
        }
        if !is_delta(source) {
            let warehouse = &source.bucket;
            let namespace = &source.namespace;
            let entry = view.table_named(CatalogName { warehouse, namespace, table: name })?;
            return Ok(entry.and_then(|entry| candidate(source, &entry).ok()));
        }
        let location = format!("{}{name}", key_prefix(source));
        let bucket = self.bucket(&source.bucket).await?;
        let is_table = !is_hidden(name) && self.has_log(&bucket, &format!("{location}/")).await?;
        Ok(is_table.then(|| TableSource::at(&source.bucket, &location)))
    }

    /// Refuses a prefix that is a table itself: its folders are partitions.
    pub(crate) async fn check_prefix(&self, source: &SchemaSource) -> Result<(), AdminError> {
        let bucket = self.bucket(&source.bucket).await?;
        if self.has_log(&bucket, &key_prefix(source)).await? {
            let message =
                format!("{} is a Delta table, not a folder of tables", source_location(source));
            return Err(AdminError::invalid(message)
                .with_remedy("share it under a name, or share its parent folder"));
        }
        Ok(())
    }

    async fn folders(
        &self,
        bucket: &BucketHandle,
        source: &SchemaSource,
    ) -> Result<Vec<String>, AdminError> {
        let prefix = key_prefix(source);
        let mut names = Vec::new();
        let mut after = String::new();
        for _ in 0..PAGES_MAX {
            let page = self.list(bucket, &prefix, after, 1_000).await?;
            let folders = page.common_prefixes.iter();
            names.extend(
                folders
                    .filter_map(|f| Some(f.strip_prefix(&prefix)?.strip_suffix('/')?.to_owned())),
            );
            match page.next_after {
                _ if names.len() > CANDIDATES_MAX => break,
                Some(next) => after = next,
                None => return Ok(names),
            }
        }
        Err(too_large(source))
    }

    async fn has_log(&self, bucket: &BucketHandle, folder: &str) -> Result<bool, AdminError> {
        let log = format!("{folder}_delta_log/");
        let mut after = String::new();
        loop {
            let page = self.list(bucket, &log, after, 1).await?;
            match page.next_after {
                _ if !page.objects.is_empty() || !page.common_prefixes.is_empty() => {
                    return Ok(true);
                }
                Some(next) => after = next,
                None => return Ok(false),
            }
        }
    }

    async fn list(
        &self,
        bucket: &BucketHandle,
        prefix: &str,
        after: String,
        max_keys: u32,
    ) -> Result<ObjectsPage, AdminError> {
        let request = ListObjects {
            bucket,
            prefix: prefix.to_owned(),
            delimiter: "/".to_owned(),
            after,
            max_keys,
        };
        self.engine.list_objects(&request).await.map_err(|error| unlisted(&error))
    }

    async fn bucket(&self, name: &str) -> Result<BucketHandle, AdminError> {
        let name = BucketName::new(name).map_err(|error| AdminError::invalid(error.to_string()))?;
        self.engine.bucket(&name).await.map_err(|error| unlisted(&error))
    }
}

/// Whether a folder has a name under which engines keep their own files.
fn is_hidden(name: &str) -> bool {
    name.is_empty() || name.starts_with(['_', '.'])
}

/// Returns what a source remembers of a table that leaves it.
fn traces_of(table: &SharedTable) -> Vec<String> {
    [lineage::name_holder(table)].into_iter().chain(lineage::to_remember(table)).collect()
}

/// Returns a table of a namespace as its share would have it, or why it can't be shared.
fn candidate(source: &SchemaSource, entry: &EntryRow) -> Result<TableSource, String> {
    let table = TableSource::of_entry(&source.bucket, entry);
    if covers_bucket(source, &table) { Ok(table) } else { Err(OTHER_BUCKET.to_owned()) }
}

fn catalog_tables(view: &ControlView, source: &SchemaSource) -> Result<Candidates, AdminError> {
    let entries = entries(view, source)?;
    if entries.len() > CANDIDATES_MAX {
        return Err(too_large(source));
    }
    let included = entries.into_iter().filter(|entry| !is_excluded(source, &entry.name));
    Ok(included.map(|entry| (entry.name.clone(), candidate(source, &entry))).collect())
}

/// All schemas that have a source. Those in `known` keep their schedule.
fn sources(
    view: &ControlView,
    known: &BTreeMap<(Uuid, String), Watched>,
) -> Result<BTreeMap<(Uuid, String), Watched>, AdminError> {
    let mut found = BTreeMap::new();
    for share in view.shares(None, usize::MAX)? {
        for schema in view.schemas(share.id, None, usize::MAX)? {
            let Some(source) = schema.source else {
                continue;
            };
            let key = (share.id, schema.name);
            let due = known.get(&key).map_or_else(Instant::now, |known| known.due);
            let rest = known.get(&key).map_or(Duration::ZERO, |known| known.rest);
            found.insert(key, Watched { due, rest, is_delta: is_delta(&source), revisions: None });
        }
    }
    Ok(found)
}

fn too_large(source: &SchemaSource) -> AdminError {
    AdminError::invalid(format!(
        "{} has more than {CANDIDATES_MAX} tables or folders, or {PAGES_MAX} pages of objects, so its tables are not \
         updated: share a smaller one",
        source_location(source)
    ))
}

fn unlisted(error: &lakeport_object::Error) -> AdminError {
    let message = format!("the prefix can't be listed now: {error}");
    AdminError::new(ErrorClass::Unavailable, "Unavailable", message)
}

/// At most twice the last rest: one round that waited for an election must not suspend discovery for minutes.
fn next_rest(last: Duration, took: Duration) -> Duration {
    (took * REST_FACTOR).min(last.max(TICK) * 2).min(REST_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeatedly_slow_rounds_lengthen_the_rest() {
        let slow = Duration::from_secs(10);
        assert_eq!(next_rest(Duration::ZERO, slow), TICK * 2);
        let settled = [slow; 10].into_iter().fold(Duration::ZERO, next_rest);
        assert_eq!(settled, slow * REST_FACTOR);
        assert_eq!(next_rest(REST_MAX, REST_MAX), REST_MAX);
    }
}
