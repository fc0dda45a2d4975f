use std::time::Duration;

/// What a node has instead of drives where a whole cluster runs on one thread, so that a run can be repeated
/// exactly: then a task writes the logs, and no thread or file takes part.
pub trait SimulatedDrives: Send + Sync + 'static {
    /// How long the next write to the logs takes.
    fn write_time(&self) -> Duration;

    /// The record that a start finds in the vote guard; empty when there is none.
    fn guard_record(&self) -> Vec<u8>;

    /// Takes a record on its way to the vote guard. From now on a start may find it.
    fn submit_guard_record(&self, record: &[u8]);

    /// Returns when the last record submitted is flushed.
    fn flush_guard(&self);
}
