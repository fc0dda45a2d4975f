//! Idempotency keys: a request is executed once, and its response is replayed to retries.
//!
//! The result of a change is stored in control state by the same log entry as the change. Refusals
//! change nothing and are cached only in the memory of the node that issued them, so another node
//! validates the request again.

use crate::commit_locks::Locks;
use crate::error::{Error, Kind};
use bytes::Bytes;
use lakeport_env::Clock;
use lakeport_metadata::control::limits::ONCE_KEPT_MS;
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{EntryRow, Once, OnceRow};
use quick_cache::sync::Cache;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// How many refusals are cached. Each takes a few hundred bytes.
const REFUSALS: usize = 10_000;

/// An idempotency key, with a digest of the request that it was sent with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OnceKey {
    key: Uuid,
    digest: [u8; 32],
}

impl OnceKey {
    /// Creates a key for a request that has none, so that the catalog records its outcome.
    pub(crate) fn new(key: Uuid) -> Self {
        let digest = [0; 32];
        Self { key, digest }
    }

    pub(crate) fn key(&self) -> Uuid {
        self.key
    }

    /// Parses the `Idempotency-Key` header. `parts` are the parts of the request that a retry must
    /// repeat. Fails if the header is not a UUID.
    pub(crate) fn parse(header: &str, parts: &[&[u8]]) -> Result<Self, Error> {
        let key = header.parse::<Uuid>();
        let key = key.map_err(|_| Error::malformed("Idempotency-Key must be a UUID"))?;
        let mut hasher = blake3::Hasher::new();
        for part in parts {
            hasher.update(&(part.len() as u64).to_be_bytes());
            hasher.update(part);
        }
        let digest = *hasher.finalize().as_bytes();
        Ok(Self { key, digest })
    }

    pub(crate) fn to_command(self, principal: &str) -> Once {
        Once {
            principal: principal.to_owned(),
            key: Bytes::copy_from_slice(self.key.as_bytes()),
            digest: Bytes::copy_from_slice(&self.digest),
        }
    }

    fn check(&self, digest: &[u8]) -> Result<(), Error> {
        if self.digest == digest {
            return Ok(());
        }
        let message = "this Idempotency-Key was already used for a different request";
        Err(Error::new(Kind::Contradiction, message))
    }
}

/// Returns the stored outcome of an earlier attempt with the same key. Fails if the key was used
/// for another request.
pub(crate) fn answered(
    view: &ControlView,
    warehouse: Uuid,
    principal: &str,
    once: Option<&OnceKey>,
) -> Result<Option<Outcome>, Error> {
    let Some(once) = once else {
        return Ok(None);
    };
    let Some(row) = view.once(warehouse, principal, once.key)? else {
        return Ok(None);
    };
    once.check(&row.digest)?;
    answer_of(row).map(Some)
}

fn answer_of(row: OnceRow) -> Result<Outcome, Error> {
    let answer = row.answer.and_then(|answer| answer.kind);
    let corrupt = || ReadError::Corrupt { what: "answer", key: Vec::new() };
    answer.ok_or_else(|| corrupt().into())
}

/// Extracts the table or view rows from a stored outcome.
pub(super) fn entries_of(answer: Outcome) -> Result<Vec<EntryRow>, Error> {
    match answer {
        Outcome::Entries(done) => Ok(done.entries),
        other => {
            tracing::error!(?other, "the stored response is for a different kind of request");
            Err(Error::new(Kind::Internal, "the stored response to this request can't be read"))
        }
    }
}

/// This node's locks and cached refusals for requests with idempotency keys.
pub(crate) struct KeyedAnswers {
    commit_locks: Locks,
    refusals: Cache<Scope, Arc<Refusal>>,
    clock: Arc<dyn Clock>,
}

/// A key is scoped to one warehouse and one principal.
type Scope = (String, String, Uuid);

struct Refusal {
    digest: [u8; 32],
    error: Error,
    at: Duration,
}

impl KeyedAnswers {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { commit_locks: Locks::new(), refusals: Cache::new(REFUSALS), clock }
    }

    /// Runs `work` after any concurrent attempt with the same key has finished. If an earlier
    /// attempt was refused, that refusal is returned instead.
    pub(crate) async fn run<T>(
        &self,
        warehouse: &str,
        principal: &str,
        once: OnceKey,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let scope = (warehouse.to_owned(), principal.to_owned(), once.key);
        let _lock = self.commit_locks.lock(std::slice::from_ref(&scope)).await;
        let now = self.clock.monotonic();
        if let Some(refusal) = self.refusals.get(&scope)
            && now.saturating_sub(refusal.at) < Duration::from_millis(ONCE_KEPT_MS)
        {
            once.check(&refusal.digest)?;
            return Err(refusal.error.clone());
        }
        let done = work.await;
        if let Err(error) = &done
            && error.is_final()
        {
            let refusal = Refusal { digest: once.digest, error: error.clone(), at: now };
            self.refusals.insert(scope, Arc::new(refusal));
        }
        done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::ManualClock;
    use lakeport_types::TimestampMs;

    const KEY: &str = "017F22E2-79B0-7CC3-98C4-DC0C0C07398F";

    #[test]
    fn any_uuid_is_a_key_and_all_parts_count() {
        let one = OnceKey::parse(KEY, &[b"ab", b"c"]).unwrap();
        let same = OnceKey::parse(&KEY.to_lowercase(), &[b"ab", b"c"]);
        assert_eq!(one, same.unwrap());
        assert_ne!(one, OnceKey::parse(KEY, &[b"a", b"bc"]).unwrap());
        assert!(OnceKey::parse("9f0c1a52-1b1c-4a7e-8a53-000000000000", &[]).is_ok());
        for bad in ["", "x", "1234"] {
            let refused = OnceKey::parse(bad, &[]).unwrap_err();
            assert_eq!(refused.kind, Kind::Malformed);
        }
    }

    #[tokio::test]
    async fn refusals_are_replayed_until_they_expire() {
        let clock = Arc::new(ManualClock::at(TimestampMs(1)));
        let answers = KeyedAnswers::new(clock.clone());
        let once = OnceKey::parse(KEY, &[b"a"]).unwrap();
        let refused = Error::new(Kind::AlreadyExists, "first");
        let ask = |once, outcome: Result<(), Error>| {
            answers.run("w", "alice", once, std::future::ready(outcome))
        };
        assert_eq!(ask(once, Err(refused.clone())).await, Err(refused.clone()));
        assert_eq!(ask(once, Ok(())).await, Err(refused));
        let other = OnceKey::parse(KEY, &[b"b"]).unwrap();
        let reused = ask(other, Ok(())).await.unwrap_err();
        assert_eq!(reused.kind, Kind::Contradiction);
        clock.advance(Duration::from_millis(ONCE_KEPT_MS));
        assert_eq!(ask(once, Ok(())).await, Ok(()));
        // Unknown outcomes and transient errors are not cached.
        for kind in [Kind::Unknown, Kind::NotNow] {
            let key = OnceKey::parse(&Uuid::from_u128(kind as u128).to_string(), &[]).unwrap();
            assert!(ask(key, Err(Error::new(kind, "x"))).await.is_err());
            assert_eq!(ask(key, Ok(())).await, Ok(()));
        }
    }
}
