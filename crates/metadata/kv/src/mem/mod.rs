//! The store in memory: for tests, and for simulations, where RocksDB with its own threads and
//! files can't go. It is deterministic. With crashes switched on it keeps what was made durable
//! apart from what was only written, and gives the durable part back after a crash.

mod crash_log;
mod mem_kv;
mod rows;
mod versions;

#[cfg(test)]
mod tests;

pub use mem_kv::MemKv;
