//! What limits may do with the channel of a request: count its connection for a recipient, and abort it.
//!
//! A channel is an HTTP/1 connection, or one stream of an HTTP/2 connection. hyper runs each as a task.

use lakeport_fair_queue::{FairQueue, Party, Permit};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::SetOnce;

tokio::task_local! {
    static CURRENT: Channel;
}

#[derive(Clone)]
pub(crate) struct Channel {
    connection: Arc<Connection>,
    aborted: Arc<SetOnce<()>>,
}

struct Connection {
    /// Has a unit for each connection that the listener accepts.
    of_listener: FairQueue,
    /// Belongs to the recipient that used the connection last.
    permit: Mutex<Option<Permit>>,
}

impl Channel {
    /// Creates the channel of a new connection.
    pub(crate) fn new(of_listener: FairQueue) -> Self {
        let connection = Arc::new(Connection { of_listener, permit: Mutex::default() });
        Self { connection, aborted: Arc::default() }
    }

    /// Creates the channel of an HTTP/2 stream on this connection.
    pub(crate) fn stream(&self) -> Self {
        Self { connection: Arc::clone(&self.connection), aborted: Arc::default() }
    }

    /// Returns the channel of the current request. The server's own requests have none.
    pub(crate) fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Runs the task that serves this channel, and drops it when the channel is aborted.
    pub(crate) async fn serve(self, task: impl Future) {
        let aborted = Arc::clone(&self.aborted);
        tokio::select! {
            biased;
            _ = aborted.wait() => {}
            _ = CURRENT.scope(self, task) => {}
        }
    }

    /// Closes the connection or resets the stream, which frees all that its request holds. Unlike an error from the
    /// response's body, this also works while the client reads nothing.
    pub(crate) fn abort(&self) {
        let _ = self.aborted.set(());
    }

    /// Counts the connection for `party` until it closes or another party uses it. Returns `false` if the party has its
    /// share of the listener's connections already.
    pub(crate) fn count_for(&self, party: &Party) -> bool {
        let mut permit = self.connection.permit.lock();
        permit.take_if(|permit| permit.party() != party);
        if permit.is_none() {
            *permit = self.connection.of_listener.try_acquire(party, 1);
        }
        permit.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_counts_once_and_for_its_last_party() {
        let listener = FairQueue::within("test", 4);
        let [first, second] = ["first", "second"].map(Party::user);
        let channels = [(); 4].map(|()| Channel::new(listener.clone()));
        assert_eq!(channels.each_ref().map(|c| c.count_for(&first)), [true, true, true, false]);
        assert!(channels[0].stream().count_for(&first));
        assert!(channels[0].count_for(&second));
        assert_eq!([listener.held(&first), listener.held(&second)], [2, 1]);
        drop(channels);
        assert_eq!(listener.in_use(), 0);
    }
}
