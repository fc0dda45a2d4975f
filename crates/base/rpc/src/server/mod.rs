//! The cluster listener.

mod dispatch;
mod listener;
mod mux;
mod streams;

pub use listener::{Admit, Server, ServerSettings};
pub(crate) use streams::Inflow;
