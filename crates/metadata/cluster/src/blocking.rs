use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs something that may wait for a drive, without holding up the other tasks of a runtime of
/// several threads. A runtime of one thread (tests, simulation) just waits.
pub(crate) fn blocking<T>(work: impl FnOnce() -> T) -> T {
    if has_threads() { tokio::task::block_in_place(work) } else { work() }
}

/// Whether other tasks go on while one waits without an await.
pub(crate) fn has_threads() -> bool {
    let flavor = Handle::try_current().map(|h| h.runtime_flavor());
    matches!(flavor, Ok(RuntimeFlavor::MultiThread))
}
