//! What commits changed: queries with `startingVersion`, by which clients follow a table, and the change data feed.

mod commits;
mod request;

pub(super) use request::ChangesRequest;
pub(crate) use request::bound;
