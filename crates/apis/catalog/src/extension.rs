//! The interface for crates that build on the catalog. `lakeport-table-maintenance` and
//! `lakeport-sharing-iceberg` use it.
//!
//! | To | Use |
//! | --- | --- |
//! | serve a route | [`Mounts::on`] in the `extend` argument of [`crate::routes()`]; the handler gets an [`CatalogRequest`] and authorises with [`CatalogRequest::may`] or [`CatalogRequest::entry`] |
//! | find and load tables | [`CatalogApi::view`], [`tables_of`], [`CatalogApi::table`] |
//! | commit to a table | [`CatalogApi::edit`], with the same validation and locking as a client's commit |
//! | serve Delta tables as Iceberg tables | implement [`DeltaConverter`], and pass it to [`CatalogApi::convert_delta_with`] |
//! | change a warehouse | [`decide`] |
//! | read manifests and keep records in a table's location | [`Site`] |
//! | decide whether a file may be deleted | [`Needed`], [`Folders`], [`OtherTables`], [`Borrowed`] and [`CatalogApi::arrivals`]: all must agree |
//! | keep commits off files that are about to be deleted | write a [`Mark`] first, and implement [`RemovalCheck`] |
//! | run the catalog's own periodic cleanup | [`finish_purges`], [`delayed_purges`] |
//!
//! Writing metadata files and moving a table's pointer stay private, so an extension can't bypass
//! commit validation.

// Requests and responses.
pub use crate::change::OnceKey;
pub use crate::error::{Error, Kind};
pub use crate::names::no_such_namespace;
pub use crate::page::{open as open_page_token, token as page_token};
pub use crate::request::CatalogRequest;
pub use crate::rights::{Name, On};
pub use crate::router::Mounts;
pub use crate::tables::answer::{empty, json};

// Warehouses and tables.
pub use crate::api::{CatalogApi, RetainedFiles, Warehouse, id_of};
pub use crate::change::decide;
pub use crate::converted::{ConvertedMetadata, DeltaConverter};
pub use crate::files::Loaded;
pub use crate::tables::validated::{file_of, location_of};
pub use crate::tables::{Updates, tables_of};

// The files of a table.
pub use crate::arrivals::Arrivals;
pub use crate::files::{Eraser, delete_exact_version};
pub use crate::location::Location;
pub use crate::table_files::{
    Borrowed, Folders, MANIFESTS_MAX, MARKS, Mark, Needed, OtherTables, RemovalCheck, Site, Target,
    is_gc_disabled, on_own_thread, owned_locations,
};

// Periodic cleanup.
pub use crate::published::Published;
pub use crate::tables::{Delay, DelayedPurge, delayed_purges, finish_purges};
