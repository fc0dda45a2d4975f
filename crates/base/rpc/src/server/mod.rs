//! The cluster listener.

mod dispatch;
mod framed;
mod listener;
mod mux;

pub use listener::{Admit, Server, ServerSettings};
