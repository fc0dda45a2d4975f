//! Shards in memory, with faults to order, for tests of the layers above.

mod faults;
mod mem_drive;
mod mem_shards;
mod mem_write;

pub use faults::{Counters, ReadFault, WriteFault};
pub use mem_shards::MemShards;
