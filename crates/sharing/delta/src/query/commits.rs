//! Finds the commits that a client asks for, and what it is told of them before their files.

use super::changes_request::ChangesRequest;
use super::pin::Pin;
use crate::capabilities::Capabilities;
use crate::error::Error;
use crate::gate::{choose, protocol_for};
use crate::ndjson::{StateLines, TableFacts};
use crate::query::read::{Head, Read};
use lakeport_sharing_files::ChangesView;
use lakeport_sharing_history::Reading;
use lakeport_sharing_pipeline::SourceTable;
use lakeport_table_read::{At, ChangesOf, Error as TableError, Feature, TableSnapshot};

/// How far a client's clock may be ahead. A later time is more likely in the wrong time zone, and its job would miss commits.
const CLOCK_SKEW_MAX_MS: u64 = 60_000;

impl Read<'_> {
    pub(in crate::query) async fn open_changes(
        &self,
        changes: &ChangesRequest,
    ) -> Result<(SourceTable, Pin), Error> {
        let (latest, versions) = self.bounds(changes).await?;
        // The range had a commit when the request arrived.
        if versions.1 < versions.0 {
            return Err(Error::being_replaced());
        }
        self.check_first_commit(changes, &latest, versions.0).await?;
        let pin = self.pin(&latest, self.api.pin(&latest), Some(versions));
        Ok((self.subject(latest, &pin).await?, pin))
    }

    /// Returns where the changes begin; `None` for the version after the latest.
    async fn first_version(&self, request: &ChangesRequest) -> Result<Option<At>, Error> {
        let At::Timestamp(time) = request.start else {
            return Ok(Some(request.start));
        };
        self.api.check_since(self.found, time).await?;
        let publications = &self.api.pipeline.history.publications;
        let found = Box::pin(publications.published_since(&self.found.table, time)).await;
        let found = found.map_err(|error| self.found.explain(error))?;
        if found.is_none() && time > (self.now_ms() + CLOCK_SKEW_MAX_MS).cast_signed() {
            let reason = "it is after the latest version, and in the future by the server's clock";
            let reason = reason.to_owned();
            return self.nothing_yet(TableError::NoSuchTimestamp { timestamp: time, reason }).await;
        }
        Ok(found.map(At::Version))
    }

    /// Returns the table now, and the first and last version that are asked for. If no commit is in the range, the last one is the
    /// version before the first.
    pub(in crate::query) async fn bounds(
        &self,
        request: &ChangesRequest,
    ) -> Result<(SourceTable, (u64, u64)), Error> {
        let api = self.api;
        let table = &self.found.table;
        // In this order: what is found for a time is never behind the last version.
        let start = self.first_version(request).await?;
        let latest = api.open(table, At::Latest).await?;
        let start = match start {
            Some(At::Version(version)) => version,
            Some(_) => latest.version(),
            None => latest.version() + 1,
        };
        let end = match request.end {
            At::Version(version) => version,
            At::Timestamp(_) => api.open(table, request.end).await?.version(),
            At::Latest => latest.version(),
        };
        self.found.check_start(start)?;
        let reads = &api.pipeline.history.reads;
        let followed =
            reads.check_followed(self.found.for_history(), latest.table_id(), start).await;
        followed.map_err(|error| self.found.explain(error))?;
        let may_be_empty = match (request.start, request.end) {
            (At::Timestamp(from), At::Timestamp(to)) => from <= to,
            // Anywhere else than at the table's end, such bounds are a mistake.
            _ => end == latest.version(),
        };
        if may_be_empty && start.checked_sub(1) == Some(end) {
            return Ok((latest, (start, end)));
        }
        if start > latest.version() {
            let version = start;
            let latest = latest.version();
            return self.nothing_yet(TableError::NoSuchVersion { version, latest }).await;
        }
        if end < start {
            let [start, end] = [start, end].map(|version| self.found.number_of(version));
            return Err(Error::parameter(format!(
                "the ending version, {end}, is less than the starting version, {start}"
            )));
        }
        let end = end.min(latest.version());
        Ok((latest, (start, end)))
    }

    /// Refuses changes that don't exist yet. The client will ask again, so they are promised to it.
    async fn nothing_yet<T>(&self, refusal: TableError) -> Result<T, Error> {
        let Reading { view, table, reader } = self.found.for_history();
        let latest = self.api.latest_version(table).await?;
        self.api.pipeline.history.reads.promise_changes(view, table, reader, latest).await?;
        Err(self.found.explain(refusal))
    }

    /// Refuses the changes of the first shared version if it removed rows: these belong to the version before it.
    pub(in crate::query) async fn check_first_commit(
        &self,
        request: &ChangesRequest,
        latest: &SourceTable,
        start: u64,
    ) -> Result<(), Error> {
        if start == 0 || start != self.found.table.start_version {
            return Ok(());
        }
        let changes = latest.changes_earlier_rows(start, request.wanted, self.client);
        if changes.await.map_err(|error| self.found.explain(error))? {
            let start = self.found.number_of(start);
            return Err(Error::parameter(format!(
                "You can only query table changes since version {}: version {start} changed rows \
                 of a version that is not shared. Read version {start} as a snapshot instead.",
                start + 1
            )));
        }
        Ok(())
    }

    pub(in crate::query) async fn head_of_changes(
        &self,
        request: &ChangesRequest,
        capabilities: &Capabilities,
        commits: &SourceTable,
        start: u64,
    ) -> Result<Head, Error> {
        let version = if request.with_metadata { start } else { commits.version() };
        let view = commits.view(Some(ChangesView {
            wanted: request.wanted,
            with_metadata: request.with_metadata,
            client: self.client,
        }));
        let view = view.await.map_err(|error| self.found.explain(error))?;
        let (mut protocol, needed) = view.requirements();
        let head = view.snapshot();
        let mut own_protocol = head.protocol.clone();
        let mut metadata = head.metadata.clone();
        if request.wanted == ChangesOf::Rows {
            check_column_names(head)?;
            // Without a commit in the range, the head is that of a snapshot.
            if self.is_iceberg() {
                metadata.declare_feed(&mut protocol);
                metadata.declare_feed(&mut own_protocol);
            }
        }
        let needs = &self.found.table.rules.needs;
        let format = choose(capabilities, needs, &needed, &head.possible_features())?;
        let state = StateLines::of(format, &self.found.table);
        let mut lines = Vec::new();
        if request.with_protocols {
            state.protocol(&mut lines, &own_protocol, Some(version));
        } else {
            // The only one that the client gets: without a later upgrade in it, deletion vectors would be ignored.
            let protocol = protocol_for(capabilities, &protocol, &needed);
            state.protocol(&mut lines, &protocol, None);
        }
        let facts = TableFacts::of_version(Some(version));
        state.metadata(&mut lines, &metadata, facts)?;
        Ok(Head {
            has_changed_vectors: needed.contains(&Feature::DeletionVectors),
            view,
            format,
            facts,
            lines,
        })
    }
}

/// Refuses the feed of a table that has a column of the feed's own, which clients would overwrite. Delta forbids these
/// names in a table with a feed, but every Iceberg table has one.
fn check_column_names(head: &TableSnapshot) -> Result<(), Error> {
    const RESERVED: [&str; 3] = ["_change_type", "_commit_version", "_commit_timestamp"];
    let schema: serde_json::Value =
        serde_json::from_str(&head.metadata.schema_string).unwrap_or_default();
    let fields = schema["fields"].as_array().into_iter().flatten();
    let names = fields
        .flat_map(|field| [&field["name"], &field["metadata"]["delta.columnMapping.physicalName"]]);
    let is_reserved =
        |name: &&str| RESERVED.iter().any(|reserved| reserved.eq_ignore_ascii_case(name));
    match names.filter_map(serde_json::Value::as_str).find(is_reserved) {
        Some(name) => Err(Error::unsupported(format!(
            "the table has no change data feed, because the feed reserves the name of its column '{name}'; ask its \
             provider to leave that column out with --columns, or to rename it and rewrite the table's files"
        ))),
        None => Ok(()),
    }
}
