//! Tests of the parts that openraft sees, below the public interface.

mod catching_up;
mod founding;
mod log_store;
mod mesh;
mod state;
mod storage_suite;
mod support;
mod three_nodes;
