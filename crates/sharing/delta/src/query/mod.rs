//! Queries and changes: what is asked, and the stream of files that answers it.

mod answer;
mod asynchronous;
mod body;
mod changes_request;
mod commits;
mod handlers;
mod held;
mod idle;
mod pages;
mod pin;
mod read;
mod refresh;
mod request;
mod respond;
mod selection;

mod snapshot;
mod streaming;
mod tokens;

pub(crate) use asynchronous::Outcome;
pub(crate) use changes_request::bound;
pub(crate) use handlers::{FilesRoute, files};

pub(crate) use request::parse_timestamp;
