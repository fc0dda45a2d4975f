use serde::{Deserialize, Serialize};
use std::fmt;
use uuid::Uuid;

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident($int:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[derive(Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $int);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[derive(Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub Uuid);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }

        impl std::str::FromStr for $name {
            type Err = uuid::Error;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                text.parse().map(Self)
            }
        }
    };
}

number_id!(
    /// A node. Never reused: a wiped node joins under a new one.
    NodeId(u64)
);
number_id!(
    /// A Raft group that holds the records of whole buckets.
    IndexGroupId(u32)
);
number_id!(
    /// An ordered list of k+m drive positions in the cluster map.
    PlacementGroupId(u32)
);
number_id!(
    /// A set of drives that placement groups are made of.
    PoolId(u32)
);
number_id!(
    /// Identifies a bucket for its whole lifetime. Never reused, so that no stale row can meet a
    /// new bucket.
    BucketId(u64)
);
uuid_id!(
    /// A store, from its bootstrap on.
    ClusterId
);
uuid_id!(
    /// A drive, wherever it is plugged in.
    DriveId
);

/// Names one request in logs, answers and traces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, derive_more::Display)]
#[display("{_0:016X}")]
pub struct RequestId(pub u64);
