//! The copies of this node's metadata store: where they are, and that there are enough of them (ADR 8).

mod devices;
mod plan;
mod reconciler;
mod store;

pub(crate) use plan::needed as needed_copies;
pub(crate) use reconciler::MetaReconciler;
pub(crate) use store::{MetaStore, MetadataLost, clear_metadata};
