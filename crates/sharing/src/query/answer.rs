use super::body::{Lines as _, Prepared};
use super::changes::{ChangesRequest, prepare_changes};
use super::holders::HolderFinder;
use super::refresh::Pinned;
use super::request::{BODY_MAX, QueryRequest};
use super::sign::{FileSigner, Signing};
use super::streaming::{FILES_OF_FIRST_CHUNK, Limit, Streaming};
use crate::capabilities::{Capabilities, Format};
use crate::door::{FoundTable, SharingDoor};
use crate::error::Error;
use crate::gate::choose;
use crate::ndjson::{FileLines, Versioned, head_lines};
use crate::observe::{Observed, stage};
use crate::table_routes::ndjson;
use axum::body::Body;
use axum::response::Response;
use http::HeaderMap;
use http_body_util::LengthLimitError;
use lakeport_gateway::{BODY_TIME_MAX, Caller, Grant, Principal, RecipientInfo};
use lakeport_metadata::control::ControlView;
use lakeport_proto::index::{GroupStatus, answer, query};
use lakeport_tables::{At, Error as TableError, Feature, FileStream, Pruning, TableSnapshot};
use std::sync::Arc;
use std::time::Instant;
use uuid::Uuid;

/// Answers a query.
pub(crate) async fn query(
    door: &Arc<SharingDoor>,
    caller: &Caller,
    found: &FoundTable,
    headers: &HeaderMap,
    body: Body,
    observed: Observed,
) -> Response {
    match prepare(door, caller, found, headers, body).await {
        Ok(prepared) => prepared.send(door, observed),
        Err(error) => observed.end(Err(error)),
    }
}

/// Who asks. Nobody else has shares.
pub(super) fn recipient_of(caller: &Caller) -> Result<&RecipientInfo, Error> {
    match &caller.principal {
        Principal::Recipient(recipient) => Ok(recipient),
        _ => Err(Error::absent(
            "a share can only be read with a recipient's bearer token",
        )),
    }
}

async fn prepare(
    door: &Arc<SharingDoor>,
    caller: &Caller,
    found: &FoundTable,
    headers: &HeaderMap,
    body: Body,
) -> Result<Prepared, Error> {
    let recipient = recipient_of(caller)?;
    let capabilities = Capabilities::parse(headers)?;
    let request = read_request(body).await?;
    if request.page_token.is_some() {
        return Err(foreign_page());
    }
    if let Some(changes) = ChangesRequest::of_query(&request) {
        return prepare_changes(door, caller, found, &capabilities, &changes).await;
    }
    let at = request.at();
    if at != At::Latest {
        found.need_history("a query of a version or timestamp")?;
    }
    if let At::Version(version) = at {
        found.check_start(version)?;
    }
    let client = recipient.recipient_id;
    let open = || open_files(door, found, &capabilities, &request, client);
    let opened = match open().await? {
        // A cached snapshot may name log files that were cleaned up since. The failed scan has evicted it.
        Err(TableError::InvalidLog { .. }) => open().await?,
        opened => opened,
    };
    let Opened {
        snapshot,
        pinned,
        format,
        files,
    } = opened?;
    let wants_end = capabilities.end_stream_action
        || request.include_refresh_token
        || request.max_files.is_some();
    let urls = door.urls_for(caller, found, &snapshot.table.bucket).await?;
    let versioned = (at != At::Latest).then_some(Versioned {
        version: snapshot.version,
        timestamp: snapshot.timestamp,
    });
    let version = snapshot.version;
    let mut lines = Streaming {
        head: Some(head_lines(
            &snapshot,
            at,
            &capabilities,
            format,
            found.table.history,
        )?),
        lines: FileLines {
            format,
            versioned,
            urls,
        },
        pruning: Pruning::new(
            &snapshot.schema,
            &request.predicate_hints,
            request.json_predicate_hints.as_deref(),
        ),
        limit: Limit::new(&request),
        wants_end,
        refresh_token: request
            .include_refresh_token
            .then(|| door.refresh_token(found, &pinned)),
        is_over: false,
        batch: None,
        snapshot,
        files,
        n_files: 0,
        n_pruned: 0,
    };
    let first = lines.next(FILES_OF_FIRST_CHUNK).await?;
    let echo_end = capabilities.end_stream_action;
    Ok(Prepared {
        head: ndjson(version, &capabilities, format, echo_end),
        lines: Box::new(lines),
        first,
    })
}

/// A snapshot whose first files have been read.
struct Opened {
    snapshot: Arc<TableSnapshot>,
    pinned: Pinned,
    format: Format,
    files: FileStream,
}

/// Opens the version that a query asks for. The inner error is one of the scan.
async fn open_files(
    door: &SharingDoor,
    found: &FoundTable,
    capabilities: &Capabilities,
    request: &QueryRequest,
    client: Uuid,
) -> Result<Result<Opened, TableError>, Error> {
    let began = Instant::now();
    let (snapshot, pinned) = match &request.refresh_token {
        Some(token) => door.open_pinned(found, token).await?,
        None => {
            let snapshot = door.open(&found.table, request.at()).await?;
            let pinned = door.pin(&snapshot);
            (snapshot, pinned)
        }
    };
    stage("snapshot", began);
    found.check_start(snapshot.version)?;
    let format = door.format_for(capabilities, &snapshot).await?;
    let began = Instant::now();
    let mut files = door.tables.files_for(&snapshot, client).await?;
    // Most faults of a table show in its first files, while the response can still have an error status.
    let read = files.read_ahead().await;
    stage("prune", began);
    Ok(read.map(|()| Opened {
        snapshot,
        pinned,
        format,
        files,
    }))
}

/// The body itself is not kept while the table is read.
async fn read_request(body: Body) -> Result<QueryRequest, Error> {
    let body = axum::body::to_bytes(body, BODY_MAX);
    let body = tokio::time::timeout(BODY_TIME_MAX, body)
        .await
        .map_err(|_| Error::malformed("timed out reading the request body"))?
        .map_err(|error| match error.into_inner().is::<LengthLimitError>() {
            true => Error::too_large(BODY_MAX),
            false => Error::malformed("the request body is incomplete"),
        })?;
    QueryRequest::parse(&body)
}

/// All files come in one answer, whatever `maxFiles` says.
pub(super) fn foreign_page() -> Error {
    Error::parameter("'pageToken' was not issued by this server")
}

/// Chooses the form of an answer, and counts what clients lack.
pub(super) fn choose_for(
    capabilities: &Capabilities,
    needed: &[Feature],
    possible: &[Feature],
) -> Result<Format, Error> {
    let chosen = choose(capabilities, needed, possible);
    if chosen.is_err() {
        for feature in needed {
            metrics::counter!("lakeport_sharing_unsupported_feature_total",
                "feature" => feature.to_string())
            .increment(1);
        }
    }
    chosen
}

impl SharingDoor {
    /// The form of answers about a snapshot.
    pub(crate) async fn format_for(
        &self,
        capabilities: &Capabilities,
        snapshot: &Arc<TableSnapshot>,
    ) -> Result<Format, Error> {
        let mut needed = snapshot.schema_features();
        // Such a client gets the delta format for every table that may have vectors.
        let is_settled = capabilities.delta && capabilities.reads(Feature::DeletionVectors);
        if !is_settled && self.tables.uses_deletion_vectors(snapshot).await? {
            needed.insert(0, Feature::DeletionVectors);
        }
        choose_for(capabilities, &needed, &snapshot.possible_features())
    }

    /// Makes URLs of the files of a table that was read before this call.
    pub(super) async fn urls_for(
        &self,
        caller: &Caller,
        found: &FoundTable,
        bucket: &str,
    ) -> Result<FileSigner, Error> {
        let recipient = recipient_of(caller)?;
        let last_order = self.last_order(&found.view, bucket).await?;
        let endpoint = caller.endpoint(&found.view);
        self.file_signer(recipient, found, bucket, last_order, endpoint)
    }

    /// The last commit order in the group of a bucket: every file that a snapshot read before this
    /// call names was written at or before it. One question for a query, not one for each file.
    async fn last_order(&self, view: &ControlView, bucket: &str) -> Result<u64, Error> {
        let Some(bucket) = view.bucket(bucket)? else {
            return Ok(0);
        };
        let ask = query::Kind::GroupStatus(GroupStatus {});
        let metadata = self.gateway.metadata();
        match metadata.query_index(bucket.index_group, ask).await? {
            answer::Kind::Status(status) => Ok(status.last_order),
            _ => Ok(0),
        }
    }

    fn file_signer(
        &self,
        recipient: &RecipientInfo,
        found: &FoundTable,
        bucket: &str,
        commit_order: u64,
        endpoint: String,
    ) -> Result<FileSigner, Error> {
        let mut query_id = [0; 16];
        self.gateway.random().fill(&mut query_id);
        let grant = Grant {
            token_id: recipient.token_id,
            share_id: found.share.id,
            table_id: found.table.id,
            table_generation: found.table.generation,
            commit_order,
            query_id: Uuid::from_bytes(query_id),
            client: Some(recipient.address),
        };
        let view = &found.view;
        let map = view
            .map()?
            .ok_or_else(|| Error::absent("the store is not initialised yet"))?;
        let finder = match map.nodes.len() {
            0 | 1 => None,
            _ => HolderFinder::new(&self.engine, bucket),
        };
        let signing = Signing {
            signer: self.gateway.url_signer(view)?,
            endpoints: self
                .gateway
                .file_endpoints(view, &map, endpoint)
                .for_recipient(recipient),
            expires_s: self.gateway.sharing_url_life(view).as_secs(),
            node: self.settings.node,
            bucket: bucket.to_owned(),
            grant,
        };
        Ok(FileSigner::new(signing, finder))
    }
}
