//! What the rows of the control plane mean, in the store's own types.

mod bucket;
mod given_up;
mod identity;
mod identity_provider;
mod map;
mod publications;
mod publishing;
mod secrets;
mod shape;
mod share;
mod table_state;
mod token;
mod withheld;

pub use bucket::Bucket;
pub use given_up::GIVEN_UP_AUTOMATICALLY;
pub use identity::{AccessKey, Group, PolicyDocument, User};
pub use identity_provider::IdentityProvider;
pub use map::{
    ClusterInfo, ClusterMap, Drive, IndexGroup, MetadataCopies, Node, PlacementGroup, Pool,
    Position,
};
pub use publications::Publications;
pub(crate) use publications::unrecorded;
pub use publishing::Publishing;
pub use secrets::{SealedSecret, Setting, SettingEntry, SigningKey};
pub use shape::RowShapeError;
pub use share::{
    CatalogName, DeltaEntry, IcebergSource, Schema, Share, SharedTable, SharedTableRef,
    TableSource, Volume,
};
pub use table_state::{SharedState, TableStateRow};
pub use token::{Federation, LastUse, RateLimits, Recipient, RemovedToken, Token, TokenKind};
pub use token::{Properties, properties_row};
pub use withheld::WithheldTable;
