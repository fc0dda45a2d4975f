use crate::error::Error;
use lakeport_env::Priority;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::task::{JoinError, JoinHandle};

/// Work that goes on while nobody polls it, and ends with its handle. It inherits the priority.
pub(crate) struct Task<T>(JoinHandle<T>);

impl<T: Send + 'static> Task<T> {
    pub(crate) fn spawn(work: impl Future<Output = T> + Send + 'static) -> Self {
        Self(tokio::spawn(Priority::current().scope(work)))
    }
}

/// Has work done on whichever core is free, and ended when nobody waits for it any more. `what` it is, for
/// the error when it panics.
pub(crate) async fn apart<T: Send + 'static>(
    what: &'static str,
    work: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    Task::spawn(work)
        .await
        .unwrap_or_else(|_| Err(Error::Internal { what: format!("{what} was interrupted") }))
}

impl<T> Future for Task<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx)
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
