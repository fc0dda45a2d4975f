//! Lets concurrent requests for the same thing share one result.

use crate::error::Error;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};
use tokio::sync::OnceCell;

type Flight<V> = OnceCell<Result<V, Error>>;

/// The results that are being made or are in use. Unlike a cache, it keeps none alive, so their size doesn't matter.
pub(crate) struct Flights<K, V>(Mutex<HashMap<K, Weak<Flight<V>>>>);

/// A result, which later requests share for as long as this exists.
pub(crate) struct Shared<V>(Arc<Flight<V>>);

impl<K, V> Default for Flights<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, V> Flights<K, V> {
    /// Returns the result for `key`, and runs `make` only if no other request does. If that request is cancelled,
    /// another takes over. An error is shared only with the requests that waited for it.
    pub(crate) async fn join(
        &self,
        key: K,
        make: impl Future<Output = Result<V, Error>>,
    ) -> Result<Shared<V>, Error> {
        let flight = self.find_or_add(key);
        if let Err(error) = flight.get_or_init(|| make).await {
            return Err(error.clone());
        }
        Ok(Shared(flight))
    }

    fn find_or_add(&self, key: K) -> Arc<Flight<V>> {
        let mut flights = self.0.lock();
        let found = flights.get(&key).and_then(Weak::upgrade);
        if let Some(flight) = found.filter(|flight| !matches!(flight.get(), Some(Err(_)))) {
            return flight;
        }
        if flights.len() == flights.capacity() {
            flights.retain(|_, flight| flight.strong_count() > 0);
        }
        let flight = Arc::default();
        flights.insert(key, Arc::downgrade(&flight));
        flight
    }
}

impl<V> Shared<V> {
    pub(crate) fn get(&self) -> &V {
        let value = self.0.get().and_then(|result| result.as_ref().ok());
        value.expect("only a flight that succeeded is shared")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use std::cell::Cell;
    use std::time::Duration;
    use tokio::time::{sleep, timeout};

    /// Returns the number of the call, after a second.
    async fn make(n_calls: &Cell<u32>, fails: bool) -> Result<u32, Error> {
        n_calls.set(n_calls.get() + 1);
        sleep(Duration::from_secs(1)).await;
        if fails { Err(Error::invalid("no")) } else { Ok(n_calls.get()) }
    }

    #[tokio::test(start_paused = true)]
    async fn a_result_is_shared_while_it_is_in_use_and_an_error_is_not_kept() {
        let flights = Flights::default();
        let n_calls = Cell::new(0);
        let failed = join_all((0..16).map(|_| flights.join("a", make(&n_calls, true)))).await;
        assert!(failed.iter().all(Result::is_err) && n_calls.get() == 1);
        let all = join_all((0..16).map(|_| flights.join("a", make(&n_calls, false)))).await;
        assert!(all.iter().all(|one| *one.as_ref().unwrap().get() == 2));
        assert_eq!(*flights.join("a", make(&n_calls, false)).await.unwrap().get(), 2);
        drop(all);
        assert_eq!(*flights.join("a", make(&n_calls, false)).await.unwrap().get(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn another_request_takes_over_from_a_cancelled_one() {
        let flights = Flights::default();
        let n_calls = Cell::new(0);
        let first = timeout(Duration::from_millis(1), flights.join(0, make(&n_calls, false)));
        let (first, second) =
            tokio::join!(async { first.await.is_ok() }, flights.join(0, make(&n_calls, false)));
        assert_eq!((first, *second.unwrap().get()), (false, 2));
        for key in 1..1_000 {
            flights.join(key, make(&n_calls, false)).await.unwrap();
        }
        assert!(flights.0.lock().len() < 16);
    }
}
