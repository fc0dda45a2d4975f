//! What takes the space of the drives.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show the used space of all drives, by holder
    GET_SPACE: Get "/space", DataUsageInfo, () => SpaceUsage;
    /// Show the deleted files that a share retains
    GET_SHARE_RETENTION: Get "/shares/{share}/retention", DeltaSharingGetShare, () => ShareRetention;
}

macro_rules! holders {
    ($(#[doc = $label:literal] $name:ident = $key:literal,)+) => {
        /// Everything that can keep bytes. Usage, eviction, erasure and key rotation each decide about every holder.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
        #[serde(rename_all = "camelCase")]
        pub enum Holder {
            $(#[doc = $label] $name,)+
        }

        impl Holder {
            /// Those that give way when space is short do so in this order.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// For people.
            pub fn label(self) -> &'static str {
                match self {
                    $(Self::$name => $label.trim_start(),)+
                }
            }

            /// For metrics.
            pub fn key(self) -> &'static str {
                match self {
                    $(Self::$name => $key,)+
                }
            }
        }
    };
}

holders! {
    /// Objects and their versions
    Objects = "objects",
    /// Incomplete multipart uploads
    Uploads = "uploads",
    /// Deleted files of pinned and delayed shares
    PublishedVersions = "published_versions",
    /// Deleted objects that a replica still needs
    ReplicationBacklog = "replication_backlog",
    /// Read cache of shared files
    LocalCopies = "local_copies",
    /// Rewrite cache
    RewriteCache = "rewrite_cache",
    /// Deleted files retained for streams
    Streams = "streams",
    /// Recovery windows
    RecoveryWindows = "recovery_windows",
    /// Garbage that awaits collection
    Garbage = "garbage",
    /// Unused parts of segment files
    Segments = "segments",
    /// Metadata, small objects and the audit journal
    Metadata = "metadata",
    /// Replicas
    Replicas = "replicas",
    /// Backups
    Backups = "backups",
}

impl Holder {
    /// What is left to do after the rotation of a master key, which rewraps the keys of all buckets, also of deleted and internal ones.
    pub fn after_key_rotation(self) -> Option<&'static str> {
        match self {
            Self::Backups => Some(
                "earlier metadata backups still need the key's earlier versions, so keep those",
            ),
            Self::Replicas => Some("a standby has master keys of its own, so rotate them there"),
            Self::Objects
            | Self::Uploads
            | Self::PublishedVersions
            | Self::ReplicationBacklog
            | Self::LocalCopies
            | Self::RewriteCache
            | Self::Streams
            | Self::RecoveryWindows
            | Self::Garbage
            | Self::Segments
            | Self::Metadata => None,
        }
    }

    /// How to free its space, if the owner decides about that and listings don't show it.
    pub fn remedy(self) -> Option<&'static str> {
        match self {
            Self::Uploads => Some("add a lifecycle rule with AbortIncompleteMultipartUpload"),
            Self::PublishedVersions => {
                Some("run `lakeport share publish ALIAS/SHARE`, or shorten the share's delay")
            }
            Self::ReplicationBacklog => Some(
                "bring the replica back, or remove it; see `lakeport admin replication status ALIAS`",
            ),
            Self::RewriteCache => {
                Some("run `lakeport admin config set ALIAS delta_sharing.rewrite_cache_size SIZE`")
            }
            Self::Streams => Some(
                "run `lakeport admin config set ALIAS delta_sharing.history_window DURATION` with a shorter time",
            ),
            Self::RecoveryWindows => Some(
                "run `lakeport admin recovery-window set ALIAS/BUCKET DURATION` with a shorter time",
            ),
            Self::Garbage => Some(
                "run `lakeport admin config set ALIAS garbage.grace DURATION` with a shorter time",
            ),
            Self::Objects
            | Self::LocalCopies
            | Self::Segments
            | Self::Metadata
            | Self::Replicas
            | Self::Backups => None,
        }
    }
}

/// The space of all drives. Sizes include parity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SpaceUsage {
    /// What the store's files take.
    pub used_bytes: u64,
    /// What clients can still write, without the drives' reserves.
    pub free_bytes: u64,
    /// Bytes with several holders count once.
    pub holders: Vec<HeldSpace>,
    /// The rest of `usedBytes`: orphaned shards, and the error of the estimates.
    pub other_bytes: u64,
    /// Nodes that did not respond, so that their drives are left out.
    pub missing_nodes: Vec<u64>,
}

/// The space of one holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct HeldSpace {
    /// Its kind.
    pub holder: Holder,
    /// The same for people.
    pub label: String,
    /// With parity.
    pub bytes: u64,
}

/// The deleted files that a share retains, before erasure coding. Other shares may retain them too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShareRetention {
    /// For its published and pending versions. They never give way.
    pub published_bytes: u64,
    /// For streams and superseded versions. They give way when space is short.
    pub stream_bytes: u64,
}
