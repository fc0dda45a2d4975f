//! Queries and changes: what is asked, and the stream of files that answers it.

mod answer;
mod asynchronous;
mod body;
mod changes;
mod handlers;
mod held;
mod pages;
mod read;
mod refresh;
mod request;
mod respond;
mod selection;
mod sign;
mod snapshot;
mod streaming;
mod tokens;

pub(crate) use answer::recipient_of;
pub(crate) use asynchronous::{Outcome, Submitted};
pub(crate) use changes::bound;
pub(crate) use handlers::{FilesRoute, files, read_body};
pub(crate) use held::HELD_BYTES_MAX;
pub(crate) use request::parse_timestamp;
pub(crate) use sign::FileSigner;
