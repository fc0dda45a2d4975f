//! Which limits apply to a token: its own, its recipient's, and the defaults and global limits of the settings.

use crate::gateway::Gateway;
use lakeport_fair_queue::Party;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, RateLimits, ReadError};
use lakeport_settings as settings;
use quick_cache::sync::Cache;
use uuid::Uuid;

/// Tokens whose limits are cached.
const TOKENS: usize = 10_000;
/// Paced bytes are sent in this many pieces a second, so that no client takes the pauses for a dead connection.
const PIECES_PER_SECOND: u64 = 10;

/// The limits of one scope; 0 is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) requests: u64,
    pub(super) concurrency: u64,
    pub(super) bytes: u64,
}

/// All that applies to the requests of one token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Policy {
    pub(super) token_id: Uuid,
    pub(super) recipient_id: Uuid,
    pub(super) token: Limits,
    pub(super) recipient: Limits,
    pub(super) global: Limits,
}

/// Policies by token, with the revisions of shares and of settings that they were read at.
pub(super) struct Policies(Cache<Uuid, ([u64; 2], Policy)>);

impl Default for Policies {
    fn default() -> Self {
        Self(Cache::new(TOKENS))
    }
}

impl Limits {
    fn overridden(self, own: Option<&RateLimits>) -> Self {
        own.map_or(self, |own| Self {
            requests: own.requests_per_second.unwrap_or(self.requests),
            concurrency: own.concurrency.unwrap_or(self.concurrency),
            bytes: own.bytes_per_second.unwrap_or(self.bytes),
        })
    }
}

impl Policy {
    fn read(view: &ControlView, token_id: Uuid) -> Result<Self, ReadError> {
        let token = view.token(token_id)?;
        let recipient_id = token.as_ref().map_or(token_id, |token| token.recipient);
        let recipient = view.recipient(recipient_id)?;
        let of_tokens = Limits {
            requests: settings::TOKEN_REQUESTS.get(view),
            concurrency: settings::TOKEN_CONCURRENCY.get(view),
            bytes: settings::TOKEN_BYTES.get(view),
        };
        let of_recipients = Limits {
            requests: settings::RECIPIENT_REQUESTS.get(view),
            concurrency: settings::RECIPIENT_CONCURRENCY.get(view),
            bytes: settings::RECIPIENT_BYTES.get(view),
        };
        Ok(Self {
            token_id,
            recipient_id,
            token: of_tokens.overridden(token.as_ref().map(|token| &token.limits)),
            recipient: of_recipients.overridden(recipient.as_ref().map(|row| &row.limits)),
            global: Limits {
                requests: settings::GLOBAL_REQUESTS.get(view),
                concurrency: settings::GLOBAL_CONCURRENCY.get(view),
                bytes: settings::GLOBAL_BYTES.get(view),
            },
        })
    }

    pub(super) fn party(&self) -> Party {
        Party::recipient(self.recipient_id)
    }

    /// The most bytes to send at once; `None` if bytes are not limited.
    pub(super) fn piece_bytes(&self) -> Option<usize> {
        let rates = [self.token.bytes, self.recipient.bytes, self.global.bytes];
        let rate = rates.into_iter().filter(|rate| *rate > 0).min()?;
        Some(usize::try_from(rate.div_ceil(PIECES_PER_SECOND)).unwrap_or(usize::MAX))
    }
}

impl Gateway {
    /// The current policy of a token. While control state can't be read, which also fails authentication, it is the last
    /// known one.
    pub(super) async fn limit_policy(&self, token_id: Uuid) -> Policy {
        let cache = &self.limiter.policies.0;
        let known = cache.get(&token_id);
        let view = self.metadata.control(Freshness::Confirmed).await;
        let current = view.ok().and_then(|view| {
            let revisions = [view.sharing_revision(), view.settings_revision()];
            if let Some((_, policy)) = known.filter(|(at, _)| *at == revisions) {
                return Some(policy);
            }
            let policy = Policy::read(&view, token_id).ok()?;
            cache.insert(token_id, (revisions, policy));
            Some(policy)
        });
        let last = known.map(|(_, policy)| policy);
        current.or(last).unwrap_or(Policy { token_id, recipient_id: token_id, ..Policy::default() })
    }
}
