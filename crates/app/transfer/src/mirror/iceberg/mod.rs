//! Mirrors Iceberg tables: it copies the files of each metadata file, and then registers that.
//!
//! A source (`catalog` or `folders`) says which metadata file is current. A round (`table`) finds the copy by the table's UUID
//! (`warehouse`), and takes it through the source's states (`advance`). The source's metadata file is registered as it is, unless
//! it names snapshots that are not here or does not continue the copy: then a `revision` of it is.
//!
//! **Invariants:** every snapshot that is registered has all its files. A snapshot is made the child of another only if its
//! operation describes the whole difference between them.

mod advance;
mod catalog;
mod contents;
mod files;
mod folders;
mod gap;
mod newest;
mod revision;
mod table;
mod vacuum;
mod warehouse;

pub(super) use catalog::Catalogs;
pub(super) use folders::{Folders, check_export, in_folder, skip_unreachable};
