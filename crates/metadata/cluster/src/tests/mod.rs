//! Tests of the parts that openraft sees, below the public interface.

mod bootstrap;
mod catching_up;
mod log_store;
mod mesh;
mod state;
mod storage_suite;
mod support;
mod three_nodes;
