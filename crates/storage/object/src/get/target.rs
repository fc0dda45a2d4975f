use crate::cluster_map::Group;
use crate::stripes::Stripes;
use std::sync::Arc;

/// A striped body and where its shards are now.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) stripes: Arc<Stripes>,
    pub(crate) group: Arc<Group>,
}
