//! Limits that bound the time and memory of a request.

/// Longest metadata file, uncompressed. A commit rewrites the whole file, so tables get slow at a tenth of this; the
/// rest is room for registered tables.
pub const METADATA_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Longest body of a request: an update for each of a quarter million snapshots fits in.
pub const REQUEST_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Deepest nesting of JSON. A struct column inside another costs three levels, so this is some
/// forty structs, and it is what `serde_json` and the clients built on it can read.
pub const JSON_DEPTH_MAX: usize = 127;

/// Most columns of one schema, nested ones included. Engines stall at a tenth of this.
pub(crate) const COLUMNS_MAX: usize = 65_536;

/// Most bytes of the full names of a new schema's columns. A full name repeats the names of all parents, so the length
/// of the schema does not bound them.
pub(crate) const FULL_NAMES_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Most schemas, partition specs, sort orders and encryption keys of a table, each. A new one is compared with all
/// others.
pub(crate) const VERSIONS_MAX: usize = 10_000;

/// Most fields of a partition spec or sort order. Each is looked up among all columns.
pub(crate) const SPEC_FIELDS_MAX: usize = 1_000;

/// Most snapshots of a table.
pub(crate) const SNAPSHOTS_MAX: usize = 262_144;

/// Most entries of the snapshot log or metadata log: only the length of the file bounds them.
pub(crate) const LOG_MAX: usize = METADATA_BYTES_MAX;

/// Most branches and tags of a table.
pub(crate) const REFS_MAX: usize = 65_536;

/// Most requirements or updates of one commit, and tables of one transaction.
pub(crate) const UPDATES_MAX: usize = 10_000;

/// Most updates that remove snapshots, in one commit. Java sends one for each that expires.
pub(crate) const REMOVALS_MAX: usize = SNAPSHOTS_MAX;

/// Highest field id. The 200 above it are reserved for metadata columns, such as `_row_id`.
pub(crate) const COLUMN_ID_MAX: i32 = i32::MAX - 200;

/// Tolerated clock skew between clients, in milliseconds. Java refuses to load a table whose snapshot log goes back
/// further.
pub(crate) const CLOCK_SKEW_MS: i64 = 60_000;
