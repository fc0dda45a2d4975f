//! Ends HTTP/2 streams whose client has stopped reading.
//!
//! Such a client withholds flow-control credit while its connection stays healthy, so no write blocks. hyper runs each
//! stream as a task and stops polling its body; dropping the task resets the stream.

use crate::http::channel::Channel;
use crate::http::timeouts;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

tokio::task_local! {
    /// Since when the stream has had data that its client has not taken.
    static UNSENT_SINCE: Cell<Option<Instant>>;
}

/// Notes whether a poll of a response body gave hyper data to send. Does nothing outside an HTTP/2 stream.
pub(crate) fn note_poll(has_data: bool) {
    let _ = UNSENT_SINCE.try_with(|since| since.set(has_data.then(Instant::now)));
}

/// Runs the streams of a connection.
#[derive(Clone)]
pub(crate) struct StreamExecutor {
    pub(crate) timeout: Duration,
    pub(crate) connection: Channel,
}

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        let limit = self.timeout;
        // Boxed, because each `async` wrapper would reserve room for another copy of it.
        let mut stream = Box::pin(stream);
        let watched = async move {
            loop {
                let since = UNSENT_SINCE.with(Cell::get);
                let deadline = since.unwrap_or_else(Instant::now) + limit;
                if timeout_at(deadline, &mut stream).await.is_ok() {
                    return;
                }
                if since.is_some() && UNSENT_SINCE.with(Cell::get) == since {
                    timeouts::count("response");
                    return;
                }
            }
        };
        tokio::spawn(self.connection.stream().serve(UNSENT_SINCE.scope(Cell::new(None), watched)));
    }
}
