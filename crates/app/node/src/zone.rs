//! `--zone` and `--witness`.

use crate::setup::Store;
use clap::Args;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_jobs::{Failure, JobSet, Runner};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_proto::control::{SetNodeZone, command, outcome};
use lakeport_types::{NodeId, Zone};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const RETRY_EVERY: Duration = Duration::from_secs(1);

/// The place of a node among the failure domains.
#[derive(Args, Clone, Debug)]
pub(crate) struct ZoneArgs {
    /// Rack or other failure domain of this node; shards and voters are spread over zones. Replaces the stored label
    /// at every start
    #[arg(long, env = "LAKEPORT_ZONE", value_name = "NAME")]
    zone: Option<Zone>,
    /// Only vote: this node's directory gets metadata and no shards. Gives a cluster of two zones a third one. Takes
    /// effect when the node first joins
    #[arg(long, env = "LAKEPORT_WITNESS")]
    pub(crate) witness: bool,
}

impl ZoneArgs {
    pub(crate) fn zone(&self) -> Zone {
        self.zone.unwrap_or_default()
    }

    /// Starts the job that stores the label.
    pub(crate) fn start(&self, store: &Store, runner: &Runner) -> JobSet {
        let mut jobs = runner.job_set();
        if self.witness || !self.zone().is_none() {
            let label = Arc::new(Label {
                args: self.clone(),
                node: store.node.node(),
                metadata: store.node.client(),
                is_stored: AtomicBool::new(false),
            });
            jobs.every(
                "zone-label",
                RETRY_EVERY,
                &label,
                |label| async move { label.store().await },
            );
        }
        jobs
    }
}

struct Label {
    args: ZoneArgs,
    node: NodeId,
    metadata: Arc<dyn MetadataClient>,
    /// From then on the label is the operator's to change, until the next start.
    is_stored: AtomicBool,
}

impl Label {
    async fn store(&self) -> Result<(), Failure> {
        if self.is_stored.load(Ordering::Relaxed) {
            return Ok(());
        }
        let map = self.metadata.control(Freshness::Linearizable).await?.map()?;
        let Some(map) = map else {
            return Ok(());
        };
        let zone = self.args.zone();
        let stored = map.zone_of(self.node);
        if !zone.is_none() && zone != stored {
            let set = command::Kind::SetNodeZone(SetNodeZone {
                node_id: self.node.0,
                zone: zone.to_string(),
            });
            if let outcome::Kind::Refused(why) = self.metadata.propose_control(set).await? {
                return Err(why.detail.as_str().into());
            }
            tracing::info!(%zone, previous = %stored, "stored the zone of this node");
        }
        if self.args.witness && !map.is_witness(self.node) {
            let text = "--witness has no effect on a node with data drives: drain it, and start it again with an empty \
                        directory";
            tracing::warn!("{}", Warning::new(Advice::OptionIgnored, text));
        }
        self.is_stored.store(true, Ordering::Relaxed);
        Ok(())
    }
}
