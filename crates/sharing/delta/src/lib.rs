//! The Delta Sharing API.
//!
//! Recipients list what is shared with them and query tables; the answers are lines of JSON that
//! name data files by signed URLs, made while the table's log is read, in constant memory. Both
//! forms of the protocol are served: plain Parquet files for every client, and the log's own actions
//! for those that understand deletion vectors, column mapping and the like. A client that would
//! read a table wrongly is refused, with the name of what it lacks.
//!
//! Tables can be followed: by what commits have added and removed since a version, and by their change data feed.
//! Paged and asynchronous queries keep their state in signed tokens, so any node can go on with them.
//!
//! Requests and responses have the recipient's version numbers, and everything behind them the table's own. The two differ by
//! the table's offset (`FoundTable::version_of`, `VersionOffset::to_recipient`).
//!
//! **Invariants:** absent and not granted look the same. An answer that could not be finished never
//! ends as a whole one would: its last line is an error if the client understands that, and otherwise the connection is
//! broken off.

mod access;
mod api;
mod capabilities;
mod clients;
mod directories;
mod error;
mod gate;
mod lists;
mod ndjson;
mod observe;
mod paths;
mod portal;
mod query;
mod renumber;
mod routes;
mod sign;
mod sign_in;
mod slashes;
mod status;
mod table_routes;
mod wire;

pub use api::{Settings, SharingApi};
pub use error::Error;
pub use paths::BASES;
pub use routes::routes;
