//! The identity by which a queue tells its users apart.

use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use uuid::Uuid;

tokio::task_local! {
    static CURRENT: Party;
}

/// For whom work is done. All tokens, URLs and sessions of a recipient or a user are one party, so more of them buy no larger share.
///
/// Nodes pass it to each other with delegated work, so its serialised names must not change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Party(Kind);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Node,
    Recipient(Uuid),
    User(Arc<str>),
    Address(IpAddr),
}

impl Party {
    /// The node's own work, such as maintenance.
    pub const NODE: Self = Self(Kind::Node);

    pub fn recipient(id: Uuid) -> Self {
        Self(Kind::Recipient(id))
    }

    pub fn user(name: &str) -> Self {
        Self(Kind::User(name.into()))
    }

    /// A client that is not authenticated yet. An IPv6 network counts as one, because a single host commonly has a whole /64.
    pub fn address(address: IpAddr) -> Self {
        Self(Kind::Address(match address.to_canonical() {
            IpAddr::V6(v6) => IpAddr::V6((v6.to_bits() >> 64 << 64).into()),
            v4 => v4,
        }))
    }

    pub fn recipient_id(&self) -> Option<Uuid> {
        match self.0 {
            Kind::Recipient(id) => Some(id),
            _ => None,
        }
    }

    /// Returns the party of the enclosing [`Self::scope`] or [`Self::enter`], or else [`Self::NODE`].
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or(Self::NODE)
    }

    /// Runs a future for this party. Tasks and threads that it spawns don't inherit the party.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }

    /// Runs a function for this party, on any thread.
    pub fn enter<T>(self, function: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, function)
    }
}
