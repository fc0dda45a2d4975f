//! The state of one client's stream of a table.

use crate::resets::Upgrade;
use lakeport_metadata::control::{ControlView, SharedTable};

/// The epoch of a recipient's streams of a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Epoch {
    /// Changes at the breaks that concern all recipients.
    shared: u64,
    /// How often this recipient's lists of files could no longer be produced.
    pub(crate) n_resets: u64,
}

impl Epoch {
    pub fn of(view: &ControlView, table: &SharedTable, n_resets: u64) -> Self {
        let restored = view.share_history().unwrap_or_default().fork_revision;
        let offset = view.version_offset(table).get();
        Self { shared: restored + table.timeline.redefined_revision + offset, n_resets }
    }

    /// Returns the id that replaces the table's own after the first epoch. Spark refuses a checkpoint that has another id.
    pub fn table_id(self, id: &str) -> Option<String> {
        (self != Self::default()).then(|| {
            let hash = blake3::hash(format!("{id} {} {}", self.shared, self.n_resets).as_bytes());
            let bytes = std::array::from_fn(|at| hash.as_bytes()[at]);
            uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
        })
    }
}

/// The state of a client that may keep a position in a version's files.
#[derive(Clone)]
pub(crate) struct Stream {
    pub(crate) epoch: Epoch,
    /// Whether it is known to be a stream, which compares the table's id. Otherwise it may be a poller too.
    pub(crate) is_recognised: bool,
    pub(crate) upgrade: Upgrade,
    /// The last version that it has listed under a filter.
    pub(crate) last_filtered: Option<u64>,
}
