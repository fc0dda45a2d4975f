//! Remembers the keys of identity providers.
//!
//! A provider is asked when a token comes that its known keys say nothing to, and every few minutes while
//! tokens come: one that it no longer has may have been stolen. Whoever needs the answer waits for the one
//! question that is under way; it goes on when they leave. While the provider is down its last keys are
//! believed, for an hour.

use super::fetch::Fetcher;
use super::keys::KeySet;
use super::signature::SignedTokens;
use crate::gateway::GatewaySettings;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use lakeport_env::Clock;
use lakeport_metadata::control::limits::IDENTITY_PROVIDERS_MAX;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::AbortHandle;
use uuid::Uuid;

/// After this keys are asked for again, and the old ones do meanwhile. What providers say of caching is no
/// help: it is seconds or weeks.
const ASK_AGAIN: Duration = Duration::from_secs(300);
/// After this the answer is waited for. So long a key that its provider took back is believed at most, while
/// the provider answers.
const GOOD_FOR: Duration = Duration::from_secs(600);
/// How long keys are believed while their provider does not answer. It signs nothing new then, and few tokens
/// live for longer.
const BELIEVED_MAX: Duration = Duration::from_secs(3_600);
/// Between two questions to a provider, whatever tokens come: forged ones must not make us a nuisance.
const PAUSE: Duration = Duration::from_secs(5);

/// Providers whose keys are cached: the store's own and those of recipients.
const PROVIDERS: usize = 4_096;

/// Whose keys are wanted, and where they are published.
#[derive(Clone, Copy)]
pub(super) struct KeySource<'a> {
    /// The ID of an identity provider of the store; nil for one of recipients.
    pub(super) id: Uuid,
    pub(super) config_url: &'a str,
    pub(super) issuer: &'a str,
    /// Keys that are stored with the provider; empty if they are fetched.
    pub(super) jwks: &'a str,
}

/// A question under way, or one that is over.
#[derive(Clone)]
struct Question {
    answered: Shared<BoxFuture<'static, ()>>,
    task: AbortHandle,
}

/// Keys as a provider gave them.
struct Given {
    keys: Arc<KeySet>,
    since: Duration,
    until: Duration,
}

#[derive(Default)]
struct Known {
    given: Option<Given>,
    /// When it was asked last, whatever came of it.
    requested: Option<Duration>,
    question: Option<Question>,
}

impl Known {
    fn keys(&self, now: Duration) -> Option<Arc<KeySet>> {
        let given = self.given.as_ref().filter(|given| now < given.until);
        given.map(|given| Arc::clone(&given.keys))
    }

    /// Notes what came of a question.
    fn learn(&mut self, answer: Option<KeySet>, now: Duration) {
        match (answer, &mut self.given) {
            (Some(keys), given) => {
                *given = Some(Given { keys: Arc::new(keys), since: now, until: now + GOOD_FOR });
            }
            // Nobody has to wait for the next question, which may take long and fail too.
            (None, Some(given)) => given.until = (now + GOOD_FOR).min(given.since + BELIEVED_MAX),
            (None, None) => {}
        }
    }

    /// Whether there is something to be asked, and it may be asked now.
    fn is_due(&self, now: Duration, useless: Option<&Arc<KeySet>>) -> bool {
        let is_wanted = self.given.as_ref().is_none_or(|given| {
            now.saturating_sub(given.since) >= ASK_AGAIN || is_same(&given.keys, useless)
        });
        let is_asking = self.question.as_ref().is_some_and(|q| !q.task.is_finished());
        let has_paused = self.requested.is_none_or(|at| now.saturating_sub(at) >= PAUSE);
        is_wanted && !is_asking && has_paused
    }
}

fn is_same(keys: &Arc<KeySet>, useless: Option<&Arc<KeySet>>) -> bool {
    useless.is_some_and(|useless| Arc::ptr_eq(keys, useless))
}

pub(crate) struct ProviderKeys {
    pub(super) fetcher: Fetcher,
    clock: Arc<dyn Clock>,
    /// By their ids and the URLs of their configurations: one that is removed and added again is asked again.
    providers: Cache<(Uuid, String), Arc<Mutex<Known>>>,
    /// Stored key sets, by their text.
    stored: Cache<String, Arc<KeySet>>,
    pub(super) signed: SignedTokens,
}

impl ProviderKeys {
    pub(crate) fn new(settings: &GatewaySettings, clock: Arc<dyn Clock>) -> Self {
        Self {
            fetcher: Fetcher {
                ca_file: settings.ca_file.clone(),
                proxy: settings.identity_proxy.clone(),
            },
            stored: Cache::new(IDENTITY_PROVIDERS_MAX),
            clock,
            providers: Cache::new(PROVIDERS),
            signed: SignedTokens::new(),
        }
    }

    /// The keys of a provider, as new as they have to be: other ones than those that are `useless`, if
    /// there are any. `None` while there are none.
    pub(super) async fn get(
        &self,
        provider: KeySource<'_>,
        useless: Option<&Arc<KeySet>>,
    ) -> Option<Arc<KeySet>> {
        if !provider.jwks.is_empty() {
            let read = || KeySet::read(provider.jwks.as_bytes()).map(Arc::new).ok_or(());
            return self.stored.get_or_insert_with(provider.jwks, read).ok();
        }
        let cache_key = (provider.id, provider.config_url.to_owned());
        let known =
            self.providers.get_or_insert_with(&cache_key, || Ok::<_, Infallible>(Arc::default()));
        let Ok(known) = known;
        let question = {
            let now = self.clock.monotonic();
            let mut locked = known.lock();
            if locked.is_due(now, useless) {
                locked.requested = Some(now);
                locked.question = Some(self.ask(provider, Arc::clone(&known)));
            }
            match locked.keys(now) {
                // Old ones do while newer ones are on their way.
                Some(keys) if !is_same(&keys, useless) => return Some(keys),
                _ => locked.question.clone(),
            }
        };
        if let Some(question) = question {
            question.answered.await;
        }
        known.lock().keys(self.clock.monotonic())
    }

    /// Asks a provider, on a task of its own.
    fn ask(&self, provider: KeySource<'_>, known: Arc<Mutex<Known>>) -> Question {
        let fetcher = self.fetcher.clone();
        let clock = Arc::clone(&self.clock);
        let config_url = provider.config_url.to_owned();
        let issuer = provider.issuer.to_owned();
        let task = tokio::spawn(async move {
            let answer = fetcher.keys(&config_url, &issuer).await;
            let result = if answer.is_ok() { "ok" } else { "failed" };
            metrics::counter!("lakeport_identity_provider_requests_total", "result" => result)
                .increment(1);
            if let Err(error) = &answer {
                tracing::warn!(%issuer, %error, "failed to fetch the signing keys of an identity provider");
            }
            known.lock().learn(answer.ok(), clock.monotonic());
        });
        Question { task: task.abort_handle(), answered: task.map(drop).boxed().shared() }
    }
}
