//! Manifest lists and manifests.
//!
//! Both are Avro files whose fields are identified by field id. Sequence number inheritance and first row id
//! inheritance are applied here, so callers see no difference between format versions 1 to 3.

mod append;
mod avro_schemas;
mod copier;
mod entry;
mod identity;
mod list;
mod partition_key;
mod reader;
mod redact;
mod write;
mod writer;

pub use append::deletes_nothing;
pub use copier::{ManifestCopier, Substitute};
pub use entry::{DataFile, DeletedAs, Entry, EntryStatus, FileContent};
pub use identity::IdentityField;
pub use list::{
    FieldSummary, ListedManifest, ManifestCounts, ManifestFile, ManifestList, count_manifests,
    read_listed_manifests, read_manifest_list,
};
pub use partition_key::PartitionKey;
pub use reader::{DecodedManifest, ManifestReader};
pub use redact::redact_manifest;
pub use write::{ColumnFacts, NewDataFile};
pub use writer::{ManifestHead, ManifestWriter};
