//! The copies of this node's metadata store: where they are, and that there are enough of them (ADR 8).

mod devices;
mod keeper;
mod plan;
mod store;

pub(crate) use keeper::MetaKeeper;
pub(crate) use store::{MetaStore, MetadataLost, clear_metadata};
