//! The nodes under test, and what their metrics say.

use crate::alias_file::Alias;
use crate::api::Api;
use crate::store::{Ask, Store};
use crate::{ClientError, Context};
use futures::future::join_all;
use lakeport_admin_api::{Drive, GET_INFO, Info, NodeState};
use lakeport_diagnostics::Advice;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const METRICS_TIME: Duration = Duration::from_secs(10);

pub(super) struct Node {
    pub(super) id: u64,
    store: Arc<Store>,
    /// Otherwise its requests go to the alias's address, and its metrics are unknown.
    pub(super) is_direct: bool,
}

pub(super) struct Nodes {
    pub(super) info: Info,
    /// Those that are up and have data. There is at least one.
    pub(super) all: Vec<Node>,
}

/// Counters of all nodes.
pub(super) struct Sample {
    /// `None` unless every node has told.
    pub(super) cpu_seconds: Option<f64>,
    /// By node and path, the seconds and the number of reads, writes and flushes.
    pub(super) drives: BTreeMap<(u64, String), [f64; 2]>,
    n_fills: f64,
}

async fn metrics(store: &Store) -> Option<String> {
    let read = async {
        store
            .send(Ask::s3(&reqwest::Method::GET, "/_lakeport/metrics"))
            .await
            .ok()?
            .error_for_status()
            .ok()?
            .text()
            .await
            .ok()
    };
    timeout(METRICS_TIME, read).await.ok()?
}

/// The sum of a metric's series that have all of these labels.
fn sum(page: &str, name: &str, labels: &[&str]) -> f64 {
    let series = page
        .lines()
        .filter(|line| line.starts_with(name) && labels.iter().all(|label| line.contains(label)));
    series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

impl Nodes {
    pub(super) async fn find(
        api: &Api,
        own: &Store,
        context: &Context,
    ) -> Result<Self, ClientError> {
        let info = api.get(&GET_INFO, []).await?;
        let listed = info.nodes.as_deref().unwrap_or_default();
        for node in listed {
            if !node.witness && !matches!(node.state, NodeState::Ok | NodeState::Removed) {
                let id = node.id;
                context.out.warn(
                    Advice::PartialResult,
                    format!("node {id} is not up, so it and its drives are not measured"),
                );
            }
        }
        let at = |url: &str| {
            Store::new(Alias { url: url.to_owned(), ..own.alias().clone() }, &context.trust)
                .map(Arc::new)
        };
        let nodes = listed.iter().filter(|node| node.state == NodeState::Ok && !node.witness).map(async |node| {
            // A single node does not know its own name.
            let direct = at(if listed.len() == 1 { &own.alias().url } else { &node.api_address })?;
            if metrics(&direct).await.is_some() {
                return Ok(Node { id: node.id, store: direct, is_direct: true });
            }
            let id = node.id;
            let url = direct.url();
            context.out.warn(Advice::PartialResult, format!("can't read the metrics of node {id} at {url}: it is used through the alias, and its CPU and drives are not measured"));
            Ok(Node { id, store: at(&own.alias().url)?, is_direct: false })
        });
        let all = join_all(nodes).await.into_iter().collect::<Result<Vec<_>, ClientError>>()?;
        if all.is_empty() {
            Err(ClientError::refused(503, "Unavailable", "no node with data drives is up"))
        } else {
            Ok(Self { info, all })
        }
    }

    pub(super) fn drives(&self) -> impl Iterator<Item = &Drive> {
        self.info.drives.iter().flatten().filter(|drive| !drive.witness)
    }

    /// Drives on one file system count once.
    pub(super) fn free_bytes(&self) -> u64 {
        let free = self
            .drives()
            .filter(|drive| drive.free_bytes.is_some())
            .map(|drive| (drive.file_system.as_ref().unwrap_or(&drive.id), drive.free_bytes));
        free.collect::<BTreeMap<_, _>>().into_values().flatten().sum()
    }

    pub(super) fn store_of(&self, id: u64) -> Arc<Store> {
        Arc::clone(&self.all.iter().find(|node| node.id == id).unwrap_or(&self.all[0]).store)
    }

    pub(super) async fn sample(&self) -> Sample {
        let pages = join_all(
            self.all
                .iter()
                .map(async |node| if node.is_direct { metrics(&node.store).await } else { None }),
        )
        .await;
        let mut drives = BTreeMap::new();
        for (node, page) in
            self.all.iter().zip(&pages).filter_map(|(node, page)| Some((node.id, page.as_ref()?)))
        {
            for drive in self.drives().filter(|drive| drive.node == node) {
                let label = format!("drive={:?}", drive.path);
                let totals = [
                    "lakeport_drive_io_duration_seconds_sum",
                    "lakeport_drive_io_duration_seconds_count",
                ]
                .map(|name| {
                    [r#"op="read""#, r#"op="write""#, r#"op="sync""#]
                        .iter()
                        .map(|op| sum(page, name, &[&label, op]))
                        .sum()
                });
                drives.insert((node, drive.path.clone()), totals);
            }
        }
        Sample {
            cpu_seconds: pages
                .iter()
                .map(|page| Some(sum(page.as_ref()?, "process_cpu_seconds_total", &[])))
                .sum(),
            n_fills: pages
                .iter()
                .flatten()
                .map(|page| sum(page, "lakeport_local_copy_fills", &[]))
                .sum(),
            drives,
        }
    }

    /// Lets the local copies of the last phase be written.
    pub(super) async fn wait_for_copies(&self, limit: Duration) {
        let written = async {
            while self.sample().await.n_fills > 0.0 {
                sleep(Duration::from_millis(250)).await;
            }
        };
        let _ = timeout(limit, written).await;
    }
}

impl Sample {
    pub(super) fn since(mut self, earlier: &Self) -> Self {
        self.cpu_seconds = self
            .cpu_seconds
            .zip(earlier.cpu_seconds)
            .map(|(now, then)| now - then)
            .filter(|used| *used >= 0.0);
        let used = |(drive, now): ((u64, String), [f64; 2])| {
            earlier.drives.get(&drive).map(|then| (drive, [now[0] - then[0], now[1] - then[1]]))
        };
        Self { drives: self.drives.into_iter().filter_map(used).collect(), ..self }
    }
}
