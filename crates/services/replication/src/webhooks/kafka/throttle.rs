//! Stops a request that the broker has throttled.
//!
//! The library discards a response that has a throttle time, and sends the batch again, although the broker has stored it.
//! The repeats alone can keep a client over its quota forever. Only a log event shows this, so the request runs with a
//! subscriber that looks for it. The library's version is pinned, and a client test fails if that event changes.

use std::cell::Cell;
use std::sync::LazyLock;
use std::task::Poll;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Metadata, Subscriber};

static DETECTOR: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(Detector));

thread_local! {
    /// Set and cleared within one poll.
    static IS_THROTTLED: Cell<bool> = const { Cell::new(false) };
}

/// `None` if the request was throttled. Its outcome is then unknown.
pub(super) fn unless_throttled<F: Future>(request: F) -> impl Future<Output = Option<F::Output>> {
    let mut request = Box::pin(request);
    std::future::poll_fn(move |context| {
        let polled =
            tracing::dispatcher::with_default(&DETECTOR, || request.as_mut().poll(context));
        if IS_THROTTLED.take() { Poll::Ready(None) } else { polled.map(Some) }
    })
}

struct Detector;

impl Subscriber for Detector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "rskafka::backoff" && metadata.fields().field("throttle").is_some()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn event(&self, event: &Event<'_>) {
        if self.enabled(event.metadata()) {
            IS_THROTTLED.set(true);
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
