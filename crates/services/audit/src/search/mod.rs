//! Searches over all nodes. Each node filters and adds up its own records; the node that was asked merges the results,
//! and adds from the archive what the nodes could not search.

mod archived;
mod columns;
mod filter;
mod local;
mod readers;
mod summary;
mod usage;

pub use filter::{Filter, Page, Period};
pub use usage::{FoundUsage, USAGE_ROWS_MAX, UsageFilter};

use crate::archive::{self, has_left};
use crate::audit::Audit;
use crate::config::{Config, validate_webhook};
use crate::times;
use archived::Rest;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use lakeport_admin_api::{
    ActivityRow, AuditPage, AuditReaders, AuditStatus, AuditWarning, AuditWarningKind,
};
use lakeport_metadata::control::{ControlView, Node, ReadError};
use lakeport_proto::control::NodeState;
use lakeport_rpc::{Frame, Method, Refusal, Router, Services};
use lakeport_types::NodeId;
use local::{Request, Response, SEARCH_TIME_MAX};
use parking_lot::Mutex;
use readers::Readers;
use std::sync::Arc;
use std::time::Duration;
use summary::{ROWS_MAX, Summary};

/// The response is JSON compressed with zstd, so that the largest summary fits a frame.
const SEARCH: Method<Request, Frame> = Method::new("audit", "search");
/// A search, after a flush and a listing of the archive.
const CALL_TIME_MAX: Duration = SEARCH_TIME_MAX.saturating_add(Duration::from_secs(8));
/// A node that is known to be down, or that only reports its status, is waited for less.
const SHORT_CALL_TIME_MAX: Duration = Duration::from_secs(5);
/// Nodes that are asked at once. Their responses are held in memory.
const NODES_AT_ONCE: usize = 32;
/// Largest response of a node, uncompressed.
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// The rows of a summary, and why they may be incomplete.
pub type Summarized = (Vec<ActivityRow>, Vec<AuditWarning>);

fn too_many_rows(remedy: &str) -> AuditWarning {
    AuditWarning {
        node: None,
        kind: AuditWarningKind::Truncated,
        message: format!(
            "the summary has more than {ROWS_MAX} rows, so rows are missing and sums may be too low: {remedy}"
        ),
    }
}

impl Audit {
    /// One page of the records that match, newest first.
    pub fn search<'a>(
        &'a self,
        view: &ControlView,
        filter: Filter,
        page: Page,
    ) -> BoxFuture<'a, Result<AuditPage, ReadError>> {
        let limit = page.limit;
        let responses = self.ask_all(view, Request::Records(filter, page));
        Box::pin(async move {
            let mut responses = responses?;
            let mut found = AuditPage::default();
            let mut has_more = false;
            while let Some(response) = responses.next().await {
                found.warnings.extend(response.warnings);
                found.records.extend(response.records);
                found.records.sort_unstable_by(|a, b| b.id.cmp(&a.id));
                found.records.dedup_by(|a, b| a.id == b.id);
                has_more |= found.records.len() > limit;
                found.records.truncate(limit);
            }
            found.next_page_token =
                found.records.last().filter(|_| has_more).map(|last| last.id.clone());
            Ok(found)
        })
    }

    /// The records that match, added up by table, recipient and interval.
    pub fn summarize<'a>(
        &'a self,
        view: &ControlView,
        filter: Filter,
        interval: Option<Duration>,
    ) -> BoxFuture<'a, Result<Summarized, ReadError>> {
        let interval_ms = interval.map(times::millis);
        let responses = self.ask_all(view, Request::Summary { filter, interval_ms });
        Box::pin(async move {
            let mut responses = responses?;
            let mut summary = Summary::default();
            let mut warnings = Vec::new();
            while let Some(response) = responses.next().await {
                warnings.extend(response.warnings);
                summary.is_truncated |= response.is_truncated;
                for (key, sums) in response.rows {
                    summary.merge(key, sums);
                }
            }
            if summary.is_truncated {
                warnings.push(too_many_rows("add a filter, or use a longer interval"));
            }
            Ok((summary.into_rows(), warnings))
        })
    }

    /// The reads of users and recipients that match, added up by table and reader.
    pub fn readers<'a>(
        &'a self,
        view: &ControlView,
        filter: Filter,
    ) -> BoxFuture<'a, Result<AuditReaders, ReadError>> {
        let responses = self.ask_all(view, Request::Readers(filter));
        Box::pin(async move {
            let mut responses = responses?;
            let mut readers = Readers::default();
            let mut found = AuditReaders::default();
            while let Some(response) = responses.next().await {
                found.warnings.extend(response.warnings);
                found.is_column_listed |= response.is_column_listed;
                readers.is_truncated |= response.is_truncated;
                response.readers.into_iter().for_each(|row| readers.merge(row));
            }
            if readers.is_truncated {
                found.warnings.push(too_many_rows("add a filter"));
            }
            found.readers = readers.into_rows();
            Ok(found)
        })
    }

    /// The configuration, and the state of every node's journal and sinks.
    pub fn status<'a>(
        &'a self,
        view: &ControlView,
    ) -> BoxFuture<'a, Result<AuditStatus, ReadError>> {
        let config = Config::read(view, self.0.gateway.sealer());
        let secret = view.sealed_secret(crate::WEBHOOK_SECRET);
        let responses = self.ask_all(view, Request::Status);
        Box::pin(async move {
            let config = config?;
            let mut responses = responses?;
            let origin = config.webhook.map(|webhook| validate_webhook(&webhook?));
            let mut status = AuditStatus {
                revision: secret?.map_or(0, |row| row.revision),
                enabled: config.is_enabled,
                retention_seconds: config.retention.period.as_secs(),
                max_bytes: config.max_bytes,
                file: config.file,
                webhook: origin.map(|origin| origin.unwrap_or_else(|why| format!("({why})"))),
                table: config.table.map(|table| table.to_string()),
                ..AuditStatus::default()
            };
            while let Some(response) = responses.next().await {
                status.nodes.extend(response.status);
                status.warnings.extend(response.warnings);
            }
            Ok(status)
        })
    }

    /// A response for each node that can be asked, in their order, and then one from the archive.
    fn ask_all<'a>(
        &'a self,
        view: &ControlView,
        request: Request,
    ) -> Result<BoxStream<'a, Response>, ReadError> {
        let Some(map) = view.map()? else {
            return Ok(stream::once(self.respond(request)).boxed());
        };
        self.0.archive.note_departures(&map, self.now_ms());
        let nodes: Vec<Node> = map.nodes.values().cloned().collect();
        let rest = Arc::new(Mutex::new(Rest::default()));
        let has_archive = archive::exists(view);
        let last_request = request.clone();
        let last_rest = Arc::clone(&rest);
        let ask = move |node: Node| {
            let request = request.clone();
            async move {
                let response = self.ask(&node, request).await;
                (node, response)
            }
        };
        let note = move |(node, response): (Node, Result<Response, String>)| {
            let mut rest = rest.lock();
            match response {
                Ok(mut response) if !response.is_starting => {
                    rest.unsearched.append(&mut response.unsearched);
                    rest.searched.append(&mut response.searched);
                    return response;
                }
                Ok(_) => rest.absent.push((node, "it is starting: try again".to_owned())),
                Err(why) => rest.absent.push((node, why)),
            }
            Response::default()
        };
        let last = async move {
            let rest = std::mem::take(&mut *last_rest.lock());
            self.search_archive(last_request, rest, has_archive).await
        };
        let responses = stream::iter(nodes).map(ask).buffered(NODES_AT_ONCE);
        Ok(responses.map(note).chain(stream::once(last)).boxed())
    }

    async fn ask(&self, node: &Node, request: Request) -> Result<Response, String> {
        if node.id == self.0.node {
            return Ok(self.respond(request).await);
        }
        if has_left(node) {
            return Err("it has left the cluster".to_owned());
        }
        let state = node.state;
        let node = node.id;
        let peers = self.0.peers.as_ref().ok_or("this node is not in a cluster")?;
        let limit = if state == NodeState::NodeDown || matches!(request, Request::Status) {
            SHORT_CALL_TIME_MAX
        } else {
            CALL_TIME_MAX
        };
        let response = SEARCH.call(peers, node, &request, limit).await;
        let response = response.map_err(|error| match error {
            lakeport_rpc::Error::Refused { .. } => {
                format!("{error}; if it runs an earlier release, finish the upgrade")
            }
            _ => error.to_string(),
        })?;
        let decode = move || {
            let plain = zstd::Decoder::new(&response.head[..])?;
            let plain = std::io::BufReader::new(std::io::Read::take(plain, RESPONSE_BYTES_MAX));
            Ok::<Response, std::io::Error>(serde_json::from_reader(plain)?)
        };
        let decoded =
            tokio::task::spawn_blocking(decode).await.map_err(|error| error.to_string())?;
        decoded.map_err(|error| error.to_string())
    }

    /// Answers the searches of other nodes.
    pub fn serve_peers(&self, services: &Services) {
        Router::new(self.clone()).on(SEARCH, Self::search_for_peer).register(services);
    }

    async fn search_for_peer(self, _: NodeId, request: Request) -> Result<Frame, Refusal> {
        let failed = Refusal::NotUnderstood;
        let response = self.respond(request).await;
        // Compression must not run on the threads that Raft needs.
        let encode = move || zstd::bulk::compress(&serde_json::to_vec(&response)?, 1);
        let encoded =
            tokio::task::spawn_blocking(encode).await.map_err(|error| failed(error.to_string()))?;
        Ok(Frame::of(encoded.map_err(|error| failed(error.to_string()))?))
    }
}
