//! The messages of `docs/internals/formats/timelines.md`.

use lakeport_change_log::Positions;
use lakeport_proto::control::Lane;
use prost::Message;

/// A moment in the history of a primary.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Mark {
    /// Random. Only the process that drew it continues it.
    #[prost(fixed64, tag = "1")]
    pub(crate) run: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) tick: u64,
}

/// How far a primary's state had come at a mark. The access lane sets only `position`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Extent {
    /// In the log of control state.
    #[prost(uint64, tag = "1")]
    pub(crate) position: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) buckets_revision: u64,
    #[prost(btree_map = "uint32, uint64", tag = "3")]
    pub(crate) heads: Positions,
    /// Each group's last commit order, which also rises while nothing is logged.
    #[prost(btree_map = "uint32, uint64", tag = "4")]
    pub(crate) orders: Positions,
    /// The buckets that replicas name. A primary that forgot one would drop it there.
    #[prost(uint64, tag = "5")]
    pub(crate) n_chosen: u64,
}

/// One lane's history. A primary has everything up to these marks, and a replica nothing beyond them.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Timeline {
    /// The last mark of each run, oldest first.
    #[prost(message, repeated, tag = "1")]
    pub(crate) runs: Vec<Mark>,
    /// At the last mark, unless that is inherited.
    #[prost(message, optional, tag = "2")]
    pub(crate) extent: Option<Extent>,
    /// What each index group of the primary must at least have.
    #[prost(btree_map = "uint32, uint64", tag = "3")]
    pub(crate) group_marks: Positions,
    /// The first that is not inherited.
    #[prost(uint64, optional, tag = "4")]
    pub(crate) first_tick: Option<u64>,
    /// The replica is stopped, because it has what its primary lacks.
    #[prost(bool, tag = "5")]
    pub(crate) is_diverged: bool,
    /// The replica may still have buckets of another history, and versions up to this commit order.
    #[prost(uint64, optional, tag = "6")]
    pub(crate) discarded_order: Option<u64>,
    /// Only in a response: the standby is promoted for a drill.
    #[prost(bool, tag = "7")]
    pub(crate) is_drill: bool,
    /// The replica gets all buckets of the family.
    #[prost(bool, tag = "8")]
    pub(crate) has_all_buckets: bool,
    /// Only as a standby stores it: the marks of its own index groups up to this one are accounted for.
    #[prost(uint64, tag = "9")]
    pub(crate) own_mark: u64,
    /// Only in a response: fingerprints of marks that a standby's index groups have, and its control state has lost.
    #[prost(uint64, repeated, tag = "10")]
    pub(crate) later: Vec<u64>,
    /// The runs of `group_marks`, from feature level 17.
    #[prost(btree_map = "uint32, fixed64", tag = "11")]
    pub(crate) group_runs: Positions,
}

/// Replaces a replica's timeline, if that is still the previous one.
///
/// A swap from that of a drill ends the drill. If the next is that of a drill too, it only stops its writes.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Swap {
    #[prost(enumeration = "Lane", tag = "1")]
    pub(crate) lane: i32,
    #[prost(message, required, tag = "2")]
    pub(crate) previous: Timeline,
    #[prost(message, required, tag = "3")]
    pub(crate) next: Timeline,
}
