//! What commits of a table did, one after the other: new files for streams, and the change data feed.
//!
//! [`Commits`] are looked at as a whole before anything is handed out, so what a client can't read, and what the
//! log no longer has, is known ahead of the first file. Their files come in a [`ChangeStream`], batch after batch.

mod commits;
mod stream;

pub use commits::{ChangesOf, Commits};
pub use stream::{Change, ChangeStream, Changed};
