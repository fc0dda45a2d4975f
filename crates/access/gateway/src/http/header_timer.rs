//! The header time-out, which spares a request that has already arrived.
//!
//! After the process was paused or got no CPU, the runtime can fire a timer before it has noticed
//! the bytes that arrived meanwhile. Closing the connection then would lose a request that was sent in time.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

/// A second wait, during which the runtime polls its sockets again.
const GRACE: Duration = Duration::from_millis(100);

async fn expiry(deadline: Sleep) {
    deadline.await;
    sleep(GRACE).await;
}

/// Returns the result of `read`, or `None` if the client did not send enough within `limit`.
pub(crate) async fn within<T>(limit: Duration, read: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        result = read => Some(result),
        () = expiry(sleep(limit)) => None,
    }
}

/// The same for hyper, which tries to read before it polls the timer.
pub(crate) struct HeaderTimer;

impl hyper::rt::Timer for HeaderTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(Expiry(Box::pin(expiry(sleep_until(deadline.into())))))
    }

    fn now(&self) -> std::time::Instant {
        Instant::now().into_std()
    }
}

struct Expiry(Pin<Box<dyn Future<Output = ()> + Send + Sync>>);

impl Future for Expiry {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(cx)
    }
}

impl hyper::rt::Sleep for Expiry {}
