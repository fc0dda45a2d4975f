//! How threads that block on a runtime end when it shuts down.
//!
//! Tokio cancels tasks by dropping them. A thread in `Handle::block_on` can't be dropped, so Tokio unwinds it with a panic as
//! soon as it polls a timer. That panic is a cancellation, not a fault.

use std::any::Any;

const TOKIO_MESSAGE: &str = "A Tokio 1.x context was found, but it is being shutdown";

/// Whether a thread unwinds with this payload because its runtime has shut down.
pub fn is_runtime_shutdown(payload: &(dyn Any + Send)) -> bool {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
    message.is_some_and(|message| message.starts_with(TOKIO_MESSAGE))
}

/// Stops reporting those cancellations as panics. Call it right before the runtimes shut down.
pub fn expect_runtime_shutdown() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !is_runtime_shutdown(panic.payload()) {
            report(panic);
        }
    }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn only_the_panic_of_a_stopped_timer_is_a_shutdown() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let handle = runtime.handle().clone();
        drop(runtime);
        let sleep = async { tokio::time::sleep(Duration::from_secs(1)).await };
        let stopped = std::thread::spawn(move || handle.block_on(sleep)).join().unwrap_err();
        assert!(is_runtime_shutdown(&*stopped));
        let other = std::thread::spawn(|| "x".parse::<u8>().unwrap()).join().unwrap_err();
        assert!(!is_runtime_shutdown(&*other));
    }
}
