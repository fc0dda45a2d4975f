use super::lines::ChangeLines;
use super::request::ChangesRequest;
use crate::capabilities::{Capabilities, Format};
use crate::door::{FoundTable, SharingDoor};
use crate::error::Error;
use crate::gate::protocol_for;
use crate::ndjson::{FileLines, StateLines, TableFacts};
use crate::observe::{Observed, stage};
use crate::query::answer::{choose_for, recipient_of};
use crate::query::body::{Lines as _, Prepared};
use crate::query::streaming::FILES_OF_FIRST_CHUNK;
use crate::table_routes::ndjson;
use axum::response::Response;
use http::HeaderMap;
use lakeport_gateway::Caller;
use lakeport_metadata::control::TableSource;
use lakeport_tables::{At, ChangesOf, Error as TableError, Feature, TableRef, TableSnapshot};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

/// Answers with the change data feed.
pub(crate) async fn changes(
    door: &Arc<SharingDoor>,
    caller: &Caller,
    found: &FoundTable,
    headers: &HeaderMap,
    query: Option<&str>,
    observed: Observed,
) -> Response {
    let prepared = async {
        let capabilities = Capabilities::parse(headers)?;
        let request = ChangesRequest::parse(query)?;
        prepare_changes(door, caller, found, &capabilities, &request).await
    };
    match prepared.await {
        Ok(prepared) => prepared.send(door, observed),
        Err(error) => observed.end(Err(error)),
    }
}

/// Looks at all commits that are asked for, so that what is wrong with one of them is known before the first line.
pub(in crate::query) async fn prepare_changes(
    door: &Arc<SharingDoor>,
    caller: &Caller,
    found: &FoundTable,
    capabilities: &Capabilities,
    request: &ChangesRequest,
) -> Result<Prepared, Error> {
    let client = recipient_of(caller)?.recipient_id;
    let table = delta_table(found, request)?;
    found.need_history("a change data query")?;
    let began = Instant::now();
    let (latest, versions) = bounds(door, found, &table, request).await?;
    stage("snapshot", began);
    let began = Instant::now();
    let (start, wanted) = (*versions.start(), request.wanted);
    let commits = door.tables.commits_for(&table, versions, wanted, client);
    let commits = commits.await?;
    let head = match request.with_metadata {
        true => &commits.first,
        false => &latest,
    };
    let mut needed = commits.features.clone();
    let of_head = head.schema_features().into_iter();
    needed.extend(of_head.filter(|feature| !commits.features.contains(feature)));
    let format = format_of(capabilities, wanted, needed.clone(), head)?;
    let changes = door.tables.changes_for(&commits, client).await?;
    stage("prune", began);

    let state = StateLines {
        format,
        with_history: true,
    };
    let mut first_lines = Vec::new();
    if request.with_protocols {
        state.protocol(&mut first_lines, &head.protocol, Some(head.version));
    } else {
        // The only one that the client gets: without a later upgrade in it, deletion vectors would be ignored.
        let protocol = head.protocol.union(&commits.protocol);
        let protocol = protocol_for(capabilities, &protocol, &needed);
        state.protocol(&mut first_lines, &protocol, None);
    }
    let facts = TableFacts::of_version(Some(head.version));
    state.metadata(&mut first_lines, &head.metadata, facts)?;
    let urls = door.urls_for(caller, found, &table.bucket).await?;
    let lines = FileLines {
        format,
        versioned: None,
        urls,
    };
    let mut lines = ChangeLines {
        with_metadata: request.with_metadata,
        with_protocols: request.with_protocols,
        wants_end: capabilities.end_stream_action || request.is_paged,
        head: Some(first_lines),
        at_hand: None,
        is_over: false,
        n_files: 0,
        changes,
        table,
        state,
        lines,
    };
    let first = lines.next(FILES_OF_FIRST_CHUNK).await?;
    Ok(Prepared {
        head: ndjson(start, capabilities, format, capabilities.end_stream_action),
        lines: Box::new(lines),
        first,
    })
}

/// The format for a response that uses these features.
fn format_of(
    capabilities: &Capabilities,
    wanted: ChangesOf,
    mut needed: Vec<Feature>,
    head: &TableSnapshot,
) -> Result<Format, Error> {
    // The Python client reads this type in a feed, but lists it for snapshots only. A client that does not know it
    // fails on the protocol and the schema, and reads no wrong value.
    if wanted == ChangesOf::Rows && !capabilities.parquet {
        needed.retain(|feature| *feature != Feature::TimestampNtz);
    }
    choose_for(capabilities, &needed, &head.possible_features())
}

/// Versions of Iceberg tables say which files there are, and not what came and went.
fn delta_table(found: &FoundTable, request: &ChangesRequest) -> Result<TableRef, Error> {
    match (&found.table.source, request.wanted) {
        (TableSource::Delta { bucket, location }, _) => Ok(TableRef::new(bucket, location)),
        (TableSource::Uniform(_), ChangesOf::Files) => Err(Error::unsupported(
            "this is an Iceberg table: queries with 'startingVersion', and so streams, are for \
             Delta tables only",
        )),
        (TableSource::Uniform(_), ChangesOf::Rows) => Err(Error::unsupported(
            "this is an Iceberg table: only Delta tables have a change data feed",
        )),
    }
}

/// The table now, and the versions that are asked for, as far as there are any.
async fn bounds(
    door: &SharingDoor,
    found: &FoundTable,
    table: &TableRef,
    request: &ChangesRequest,
) -> Result<(Arc<TableSnapshot>, RangeInclusive<u64>), Error> {
    // In this order: what is found for a time is never behind the last version.
    let start = match request.start {
        At::Version(version) => Some(version),
        At::Timestamp(time) => Some(door.tables.version_from(table, time).await?),
        At::Latest => None,
    };
    let latest = door.tables.open(table, At::Latest).await?;
    let start = start.unwrap_or(latest.version);
    let end = match request.end {
        At::Version(version) => version,
        At::Timestamp(_) => door.tables.open(table, request.end).await?.version,
        At::Latest => latest.version,
    };
    found.check_start(start)?;
    if start > latest.version {
        let (version, latest) = (start, latest.version);
        return Err(TableError::NoSuchVersion { version, latest }.into());
    }
    if end < start {
        return Err(Error::parameter(format!(
            "the ending version, {end}, is less than the starting version, {start}"
        )));
    }
    let end = end.min(latest.version);
    Ok((latest, start..=end))
}
