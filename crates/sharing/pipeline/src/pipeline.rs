//! Creates the stages of a node, and starts their jobs.

use crate::cache_job::{self, CacheJob};
use crate::downloads::Downloads;
use crate::erasure::ChangeKeeper;
use crate::mapper::Mapper;
use crate::peers;
use crate::prefill::Prefill;
use crate::prepare::Preparer;
use crate::preview::Previews;
use crate::table::Tables;
use crate::validator::Validator;
use lakeport_gateway::Gateway;
use lakeport_jobs::JobSet;
use lakeport_object::Engine;
use lakeport_rpc::{Peers, Services};
use lakeport_sharing_files::{Copier, Layouts, Resources};
use lakeport_sharing_history::History;
use lakeport_table_read::TableReader;
use lakeport_types::NodeId;
use std::sync::Arc;

/// The handles of all stages. There is one per process.
pub struct Pipeline {
    pub reader: Arc<TableReader>,
    pub gateway: Arc<Gateway>,
    pub resources: Arc<Resources>,
    pub copier: Arc<Copier>,
    pub history: History,
    pub tables: Arc<Tables>,
    pub downloads: Arc<Downloads>,
    pub validator: Validator,
    pub previews: Previews,
    pub change_keeper: ChangeKeeper,
}

impl Pipeline {
    /// Reads tables with `reader`, keeps rewritten files in `engine`, and rewrites `n_rewrites` files at once.
    pub fn new(
        reader: Arc<TableReader>,
        engine: Engine,
        gateway: Arc<Gateway>,
        n_rewrites: usize,
    ) -> Arc<Self> {
        let resources =
            Resources::new(Arc::clone(&reader), engine, Arc::clone(&gateway), n_rewrites);
        let copier = Copier::new(&resources);
        let history = History::new(&resources);
        let mapper = Arc::new(Mapper {
            copier: Arc::clone(&copier),
            versions: Arc::clone(&history.versions),
            streams: Arc::clone(&history.streams),
        });
        let tables = Arc::new(Tables {
            resources: Arc::clone(&resources),
            versions: Arc::clone(&history.versions),
            reads: Arc::clone(&history.reads),
            mapper,
        });
        let downloads = Arc::new(Downloads {
            resources: Arc::clone(&resources),
            copier: Arc::clone(&copier),
            layouts: Layouts::default(),
            versions: Arc::clone(&history.versions),
            promised: Arc::clone(&history.promised),
            chains: Arc::clone(&history.chains),
        });
        let validator = Validator {
            resources: Arc::clone(&resources),
            versions: Arc::clone(&history.versions),
            tables: Arc::clone(&tables),
        };
        let previews = Previews::new(&resources, &history.versions, &tables);
        let change_keeper = ChangeKeeper { tables: Arc::clone(&tables) };
        Arc::new(Self {
            change_keeper,
            reader,
            gateway,
            resources,
            copier,
            history,
            tables,
            downloads,
            validator,
            previews,
        })
    }

    /// Makes this node share rewrites with the others from now on.
    pub fn join(&self, node: NodeId, peers: &Arc<Peers>, services: &Services) {
        peers::join(&self.downloads, node, peers, services);
    }

    /// Starts the background jobs. Releases and evictions run only while `is_leader` holds.
    pub fn start_jobs(
        &self,
        jobs: &mut JobSet,
        node: NodeId,
        is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    ) {
        let history = &self.history;
        history.retention.start_releasing(jobs, Arc::clone(&is_leader));
        let cache_job = CacheJob {
            resources: Arc::clone(&self.resources),
            erasure: Arc::clone(&history.erasure),
        };
        cache_job.start(jobs, is_leader);
        cache_job::start_saving(&self.copier, jobs);
        Preparer::start(&self.copier, &history.versions, jobs, node);
        Prefill::start(&self.tables, &self.downloads, jobs, node);
    }
}
