//! Messages between sites, and in a copy in S3. Bucket ids are those of the family.
//!
//! **Invariant:** a field number keeps its meaning.

pub(crate) mod copy;
pub(crate) mod restore;

pub(crate) mod timeline;

mod erase;
mod progress;

pub(crate) use erase::Erase;
pub(crate) use progress::{Extent, Gap, Ledger, Selection, SetAside};
pub(crate) mod access;

use crate::error::{Error, Result};
use bytes::Bytes;
use lakeport_change_log::Positions;
use lakeport_gateway::Sealer;
use lakeport_proto::control::{Counters, Lane, LaneState, ReplicatedRow};
use lakeport_proto::index::{
    BucketRow, ObjectVersion, Part, Striped, VersionClass, VersionName, body, part,
};
use prost::{Enumeration, Message, Oneof};

/// Rises when a site must refuse what it would otherwise misread.
pub(crate) const PROTOCOL: u64 = 1;
/// What a site at the current feature level announces in [`Response::capabilities`].
pub(crate) const CAPABILITIES: u32 = 1;

pub(crate) fn seal(sealer: &Sealer, purpose: &str, message: &impl Message) -> Bytes {
    sealer.seal(purpose, &message.encode_to_vec()).into()
}

pub(crate) fn open<M: Message + Default>(
    sealer: &Sealer,
    purpose: &str,
    sealed: &[u8],
) -> Result<M> {
    let plain = sealer.open(purpose, sealed).map_err(|_| {
        Error::new(
            "InvalidArgument",
            format!("'{purpose}' is damaged, or was encrypted with another key"),
            "use the key that the replica was added with",
        )
    })?;
    M::decode(&plain.expose()[..]).map_err(|_| Error::malformed(purpose))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub(crate) enum Action {
    Put = 0,
    /// Tags and locks, if the replica has the version.
    Update = 1,
    Remove = 2,
    /// A null version gave way to another. A standby removes it by itself, in one step with its successor.
    Replaced = 3,
    /// A `Put` by a comparison: it replaces any other null version.
    Repair = 4,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct BucketRef {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
}

/// A version, and what to do with it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Item {
    #[prost(enumeration = "Action", tag = "1")]
    pub(crate) action: i32,
    #[prost(message, required, tag = "2")]
    pub(crate) bucket: BucketRef,
    #[prost(string, tag = "3")]
    pub(crate) key: String,
    #[prost(uint64, tag = "4")]
    pub(crate) commit_order: u64,
    #[prost(enumeration = "VersionClass", tag = "5")]
    pub(crate) class: i32,
    #[prost(uint64, tag = "6")]
    pub(crate) size: u64,
    /// Its record. Of a striped body it has only the size, and the bytes travel beside it.
    #[prost(message, optional, tag = "7")]
    pub(crate) object: Option<ObjectVersion>,
    #[prost(message, repeated, tag = "8")]
    pub(crate) parts: Vec<Part>,
    /// In a copy in S3: its chunks have authentication tags.
    #[prost(bool, tag = "35")]
    pub(crate) has_chunk_tags: bool,
    /// In a copy in S3: a retained version uses the chunks in `bodies`.
    #[prost(bool, tag = "36")]
    pub(crate) shares_chunks: bool,
    /// When the primary removed it; of a put, the null version that it replaces. 0 if unknown.
    #[prost(uint64, tag = "25")]
    pub(crate) removed_ms: u64,
    /// Set if the replica keeps what arrives of its bodies. They are sent without so many of their first bytes.
    #[prost(uint64, optional, tag = "26")]
    pub(crate) resume_at: Option<u64>,
    /// Of a `Repair`: it replaces the record and the bytes that the replica has of this version.
    #[prost(bool, tag = "27")]
    pub(crate) rewrites: bool,
}

impl Item {
    pub(crate) fn name(&self) -> VersionName {
        VersionName { key: self.key.clone(), commit_order: self.commit_order }
    }

    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.bucket.name, self.key)
    }

    pub(crate) fn is_put(&self) -> bool {
        matches!(self.action(), Action::Put | Action::Repair)
    }

    pub(crate) fn is_retained(&self) -> bool {
        self.class() == VersionClass::Retained
    }

    /// The bodies that are not in the record, in their order.
    pub(crate) fn writes(&mut self) -> Vec<&mut Striped> {
        if let Some(body::Kind::Striped(write)) =
            self.object.as_mut().and_then(|object| object.body.as_mut()?.kind.as_mut())
        {
            return vec![write];
        }
        let parts = self.parts.iter_mut().filter_map(|part| match &mut part.body {
            Some(part::Body::Striped(write)) => Some(write),
            _ => None,
        });
        parts.collect()
    }

    pub(crate) fn body_sizes(&mut self) -> Vec<u64> {
        self.writes().iter().map(|write| write.size).collect()
    }
}

/// Items of one session. Between sites they follow it, each with its bodies.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Batch {
    #[prost(uint64, tag = "1")]
    pub(crate) session: u64,
    /// Each is applied only after the one before it.
    #[prost(bool, tag = "2")]
    pub(crate) is_ordered: bool,
    #[prost(uint64, tag = "3")]
    pub(crate) n_items: u64,
    /// The longest body that a standby may have to read by itself before it responds.
    #[prost(uint64, tag = "25")]
    pub(crate) reread_bytes: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Bucket {
    #[prost(message, required, tag = "1")]
    pub(crate) row: BucketRow,
    /// Its keys, unwrapped, in the order of its settings; empty for one whose master key was given up.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) keys: Vec<Bytes>,
    /// Its creation time in control state.
    #[prost(uint64, tag = "3")]
    pub(crate) listed_ms: u64,
    /// The sender checks later whether the standby could wrap the keys, and sends them again if not.
    #[prost(bool, tag = "4")]
    pub(crate) resends_keys: bool,
}

/// The steps of a comparison of listings. [`Pass::next`] has their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub(crate) enum Pass {
    CopyData = 0,
    CopyPointers = 1,
    PrunePointers = 2,
    PruneMarkers = 3,
    CopyMarkers = 4,
    PruneData = 5,
    CopyRetained = 6,
    PruneRetained = 7,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Comparison {
    #[prost(enumeration = "Pass", tag = "1")]
    pub(crate) pass: i32,
    #[prost(string, tag = "2")]
    pub(crate) bucket: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) cursor: Bytes,
    /// Versions with a higher commit order are in the log.
    #[prost(uint64, tag = "4")]
    pub(crate) last_order: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) n_compared: u64,
    #[prost(message, required, tag = "25")]
    pub(crate) only: Selection,
    /// The replica had nothing of these buckets before.
    #[prost(bool, tag = "26")]
    pub(crate) is_new: bool,
    /// The replica had everything until then.
    #[prost(uint64, tag = "27")]
    pub(crate) since_ms: u64,
    /// Of the buckets that it has sent.
    #[prost(uint64, tag = "28")]
    pub(crate) buckets_revision: u64,
}

/// How far a replica is. The replica stores it, so it is lost with its data and never ahead of it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Checkpoint {
    /// The logs that the positions are in.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) source: Bytes,
    #[prost(btree_map = "uint32, uint64", tag = "2")]
    pub(crate) data: Positions,
    #[prost(btree_map = "uint32, uint64", tag = "3")]
    pub(crate) pointers: Positions,
    #[prost(btree_map = "uint32, uint64", tag = "4")]
    pub(crate) deletes: Positions,
    #[prost(message, optional, tag = "5")]
    pub(crate) comparison: Option<Comparison>,
    #[prost(bool, tag = "6")]
    pub(crate) is_consistent: bool,
    /// Of control state, at the last complete round.
    #[prost(uint64, tag = "7")]
    pub(crate) revision: u64,
    #[prost(uint64, tag = "8")]
    pub(crate) as_of_ms: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) buckets_revision: u64,
    #[prost(uint64, tag = "10")]
    pub(crate) last_order: u64,
    /// The replica has everything up to this mark.
    #[prost(message, optional, tag = "20")]
    pub(crate) complete: Option<timeline::Mark>,
    /// The marks that a standby gave its own index groups before it stored this checkpoint.
    #[prost(btree_map = "uint32, uint64", tag = "21")]
    pub(crate) group_marks: Positions,
    /// The runs of those marks, from feature level 17.
    #[prost(btree_map = "uint32, fixed64", tag = "22")]
    pub(crate) group_runs: Positions,
    #[prost(message, required, tag = "25")]
    pub(crate) ledger: Ledger,
    /// The last erasure that the replica has done.
    #[prost(uint64, tag = "40")]
    pub(crate) erased: u64,
}

/// Rows with their secrets in plaintext.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Rows {
    #[prost(enumeration = "Lane", tag = "1")]
    pub(crate) lane: i32,
    #[prost(message, required, tag = "2")]
    pub(crate) state: LaneState,
    #[prost(message, repeated, tag = "3")]
    pub(crate) rows: Vec<ReplicatedRow>,
    /// The rows sent so far appear, all at once.
    #[prost(message, optional, tag = "4")]
    pub(crate) commit: Option<Counters>,
    /// The sender's. A store of a lower one might ignore a restriction in these rows.
    #[prost(uint32, tag = "5")]
    pub(crate) feature_level: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RowPage {
    #[prost(enumeration = "Lane", tag = "1")]
    pub(crate) lane: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) after: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Scan {
    #[prost(message, required, tag = "1")]
    pub(crate) bucket: BucketRef,
    #[prost(enumeration = "VersionClass", tag = "2")]
    pub(crate) class: i32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) cursor: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Probe {
    #[prost(message, repeated, tag = "1")]
    pub(crate) items: Vec<Item>,
    #[prost(bool, tag = "2")]
    pub(crate) with_data: bool,
}

/// Asks a standby to become the primary of the sender.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TakeOver {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// The JSON of the sender as a replica.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) config: Bytes,
    #[prost(bool, tag = "3")]
    pub(crate) is_dry_run: bool,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Call {
    /// Answered in any role.
    #[prost(message, tag = "10")]
    Ping(()),
    /// Returns a lane's state, and the checkpoint.
    #[prost(enumeration = "Lane", tag = "11")]
    State(i32),
    /// The same, and begins a session.
    #[prost(enumeration = "Lane", tag = "12")]
    Open(i32),
    #[prost(message, tag = "13")]
    Rows(Box<Rows>),
    #[prost(message, tag = "14")]
    RowDigests(RowPage),
    #[prost(message, tag = "15")]
    Save(Box<Checkpoint>),
    #[prost(message, tag = "16")]
    ListBuckets(()),
    #[prost(message, tag = "17")]
    PutBucket(Box<Bucket>),
    #[prost(message, tag = "18")]
    BucketDigest(BucketRef),
    /// Of an empty one.
    #[prost(message, tag = "19")]
    DropBucket(BucketRef),
    #[prost(message, tag = "20")]
    Scan(Scan),
    /// Returns the digest of each version; an empty one if it is missing.
    #[prost(message, tag = "21")]
    Probe(Probe),
    #[prost(message, tag = "22")]
    TakeOver(TakeOver),
    #[prost(message, tag = "23")]
    Apply(Batch),
    #[prost(message, tag = "24")]
    SwapTimeline(Box<timeline::Swap>),
    /// Reads the replica as of a time.
    #[prost(message, tag = "45")]
    Past(Box<restore::PastRequest>),
    /// Returns how many bytes of an item's bodies have arrived.
    #[prost(message, tag = "25")]
    Resume(Box<Item>),
    /// Discards what has arrived of unfinished items.
    #[prost(message, tag = "26")]
    DropUnfinished(()),
    /// Tells a standby's recovery window.
    #[prost(message, tag = "27")]
    Gap(Gap),
    /// Returns the access rows under the first of these keys, with their values.
    #[prost(message, tag = "30")]
    RowValues(access::RowKeys),
    /// Returns a bucket's keys by their ids, as rows; no value for one that the replica can't unwrap.
    #[prost(message, tag = "31")]
    BucketKeys(BucketRef),
    #[prost(message, tag = "40")]
    Erase(Erase),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Request {
    #[prost(uint64, tag = "1")]
    pub(crate) protocol: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) epoch: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) session: u64,
    #[prost(
        oneof = "Call",
        tags = "10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 30, 31, 40, 45"
    )]
    pub(crate) call: Option<Call>,
}

/// Each call fills the fields that it needs.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Response {
    #[prost(message, required, tag = "1")]
    pub(crate) state: LaneState,
    #[prost(message, required, tag = "2")]
    pub(crate) checkpoint: Checkpoint,
    #[prost(message, repeated, tag = "3")]
    pub(crate) buckets: Vec<BucketRef>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) items: Vec<Item>,
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub(crate) digests: Vec<Bytes>,
    /// With digests for their values.
    #[prost(message, repeated, tag = "6")]
    pub(crate) rows: Vec<ReplicatedRow>,
    /// Where the next page begins; empty at the end.
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) next: Bytes,
    /// Of a scan or a probe: the store has feature level 14. An earlier release takes retained versions for data.
    #[prost(bool, tag = "8")]
    pub(crate) can_retain: bool,
    /// 1 if the replica supports the calls and fields of feature level 16, otherwise 0.
    #[prost(uint32, tag = "9")]
    pub(crate) capabilities: u32,
    /// With a lane's state, from feature level 16 on.
    #[prost(message, optional, boxed, tag = "20")]
    pub(crate) timeline: Option<Box<timeline::Timeline>>,
    #[prost(message, optional, boxed, tag = "45")]
    pub(crate) past: Option<Box<restore::PastResponse>>,
    /// Of a `Resume`.
    #[prost(uint64, tag = "25")]
    pub(crate) resume_at: u64,
}

/// The object `site` of a copy in S3.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CopyHead {
    #[prost(uint64, tag = "1")]
    pub(crate) protocol: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) family: Bytes,
    #[prost(uint64, tag = "3")]
    pub(crate) epoch: u64,
    #[prost(bool, tag = "4")]
    pub(crate) is_partial: bool,
    /// The cluster id of its primary.
    #[prost(string, tag = "5")]
    pub(crate) writer: String,
    /// Every new chunk is encrypted.
    #[prost(bool, tag = "35")]
    pub(crate) encrypts: bool,
}

/// A lane of a copy in S3.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CopyLane {
    #[prost(message, required, tag = "1")]
    pub(crate) state: LaneState,
    #[prost(message, required, tag = "2")]
    pub(crate) counters: Counters,
    /// Objects with `Rows`, in the order in which they apply.
    #[prost(string, repeated, tag = "3")]
    pub(crate) segments: Vec<String>,
    /// Of those, the ones that the last compaction wrote.
    #[prost(uint64, tag = "4")]
    pub(crate) n_compacted: u64,
    #[prost(uint32, tag = "5")]
    pub(crate) feature_level: u32,
}

/// What the leader asks of another node.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Transfer {
    #[prost(string, tag = "1")]
    pub(crate) replica: String,
    #[prost(message, required, tag = "2")]
    pub(crate) batch: Batch,
    #[prost(message, repeated, tag = "3")]
    pub(crate) items: Vec<Item>,
    #[prost(uint64, tag = "4")]
    pub(crate) bandwidth: u64,
    /// How long the node may pause first, for its uploads.
    #[prost(uint64, tag = "5")]
    pub(crate) pause_max_ms: u64,
    /// The replica keeps what arrives of a large item.
    #[prost(bool, tag = "25")]
    pub(crate) can_resume: bool,
    /// It may have some of these items in part.
    #[prost(bool, tag = "26")]
    pub(crate) is_retry: bool,
}

impl From<&Bucket> for BucketRef {
    fn from(bucket: &Bucket) -> Self {
        Self { id: bucket.row.bucket_id, name: bucket.row.name.clone() }
    }
}
