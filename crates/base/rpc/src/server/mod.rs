//! The cluster listener.

mod dispatch;
mod framed;
mod listener;

pub use listener::{Admit, Server, ServerSettings};
