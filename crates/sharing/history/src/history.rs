//! Creates the parts of this stage.

use crate::continuity::Streams;
use crate::erasure::CopyErasure;
use crate::numbering::Numbering;
use crate::reads::Reads;
use crate::retention::chains::Chains;
use crate::retention::locations::LocationIndex;
use crate::retention::needs::PromisedFiles;
use crate::retention::readers::RetainedDownloads;
use crate::retention::release::Retention;
use crate::times::PublicationTimes;
use crate::versions::Versions;
use lakeport_sharing_files::Resources;
use std::sync::Arc;

/// The handles of this stage's parts. There is one per process.
pub struct History {
    pub versions: Arc<Versions>,
    pub reads: Arc<Reads>,
    pub streams: Arc<Streams>,
    pub publications: PublicationTimes,
    pub numbering: Arc<Numbering>,
    pub promised: Arc<PromisedFiles>,
    pub chains: Arc<Chains>,
    pub retention: Arc<Retention>,
    pub erasure: Arc<CopyErasure>,
    retained_downloads: Arc<RetainedDownloads>,
}

impl History {
    pub fn new(resources: &Arc<Resources>) -> Self {
        let reader = Arc::clone(&resources.reader);
        let gateway = Arc::clone(&resources.cache.gateway);
        let versions = Arc::new(Versions::new(&reader, &gateway));
        let reads = Arc::new(Reads { gateway: Arc::clone(&gateway) });
        let locations = Arc::new(LocationIndex::new(&gateway));
        let promised = Arc::new(PromisedFiles::new(&versions));
        let chains = Arc::new(Chains {
            versions: Arc::clone(&versions),
            reads: Arc::clone(&reads),
            locations: Arc::clone(&locations),
            promised: Arc::clone(&promised),
        });
        let retention = Arc::new(Retention {
            engine: resources.cache.engine.clone(),
            gateway: Arc::clone(&gateway),
            versions: Arc::clone(&versions),
            reads: Arc::clone(&reads),
            locations: Arc::clone(&locations),
            promised: Arc::clone(&promised),
            chains: Arc::clone(&chains),
        });
        Self {
            streams: Arc::new(Streams {
                gateway: Arc::clone(&gateway),
                versions: Arc::clone(&versions),
                reads: Arc::clone(&reads),
            }),
            publications: PublicationTimes {
                versions: Arc::clone(&versions),
                reads: Arc::clone(&reads),
            },
            numbering: Arc::new(Numbering {
                reader: Arc::clone(&reader),
                versions: Arc::clone(&versions),
            }),
            erasure: Arc::new(CopyErasure {
                resources: Arc::clone(resources),
                versions: Arc::clone(&versions),
                promised: Arc::clone(&promised),
                retention: Arc::clone(&retention),
                locations,
            }),
            retained_downloads: Arc::new(RetainedDownloads {
                versions: Arc::clone(&versions),
                reads: Arc::clone(&reads),
                promised: Arc::clone(&promised),
                chains: Arc::clone(&chains),
                reader,
            }),
            versions,
            reads,
            promised,
            chains,
            retention,
        }
    }

    /// Makes the engine retain the files of tables with promises, and the gateway serve them. Call it before the first request.
    pub fn retain_promised_files(&self) {
        let policy = Arc::downgrade(&self.retention.locations);
        self.retention.engine.set_retain_policy(policy);
        let downloads = Arc::downgrade(&self.retained_downloads);
        self.retention.gateway.set_retained_files(downloads);
    }
}
