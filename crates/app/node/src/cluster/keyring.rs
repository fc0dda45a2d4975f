//! The authorities that certify the nodes of this cluster, and how they change while it runs.
//!
//! Their keys lie sealed in control state: one that certifies, one that is to follow it, one that did
//! before. Every node takes peers that any of them has certified. So an exchange goes in steps, each of
//! which waits until all nodes have made the one before: everybody trusts the new authority; it certifies;
//! nobody trusts the old one any more. Open connections keep what they began with.

use super::links::Links;
use super::{AUTHORITY, authority_name};
use anyhow::{Context, Result};
use bytes::Bytes;
use lakeport_cluster::NodeIdentity;
use lakeport_env::Clock;
use lakeport_gateway::Sealer;
use lakeport_jobs::JobSet;
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_rpc::{Authority, Method};
use lakeport_types::{ClusterId, NodeId, TimestampMs};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub(super) const NEXT: &str = "cluster-authority-next";
pub(super) const FORMER: &str = "cluster-authority-former";
/// Names of their sealed keys, who certifies first.
pub(super) const AUTHORITIES: [&str; 3] = [AUTHORITY, NEXT, FORMER];

/// Asks a node for the names of the authorities that it trusts.
pub(super) const TRUSTED_AUTHORITIES: Method<(), Vec<String>> = Method::new("keyring", "tell");

/// How often a node looks whether the authorities have changed.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Certificates hold for a year; new ones are made long before.
const RENEW_EVERY_MS: u64 = 30 * DAY_MS;
/// They are good from two days before they were made: a clock that was set back by more than this would make them
/// certificates of the future.
const SET_BACK_MS: u64 = DAY_MS;
const DAY_MS: u64 = 24 * 3_600 * 1_000;

/// Sealed keys of authorities, each once. The first one certifies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keyring(Vec<Bytes>);

impl Keyring {
    /// Reads it from where `sealed` finds keys by name; empty where there is none.
    pub(crate) fn read<E>(sealed: impl Fn(&str) -> Result<Option<Bytes>, E>) -> Result<Self, E> {
        let mut keys: Vec<Bytes> = Vec::new();
        for name in AUTHORITIES {
            match sealed(name)? {
                Some(key) if !keys.contains(&key) => keys.push(key),
                _ => {}
            }
        }
        Ok(Self(keys))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Names of the authorities: nothing of the keys can be learned from them.
    pub(super) fn names(&self) -> Vec<String> {
        self.0.iter().map(|key| name_of(key)).collect()
    }

    fn open(&self, cluster: ClusterId, sealer: &Sealer) -> Result<Vec<Authority>> {
        let open = |sealed: &Bytes| {
            let key = sealer.open(AUTHORITY, sealed)?;
            let authority = Authority::from_key(&authority_name(cluster), key.expose());
            authority.context("invalid certificate authority key")
        };
        self.0.iter().map(open).collect()
    }
}

/// What an authority is called among nodes.
pub(super) fn name_of(sealed: &[u8]) -> String {
    let hash = blake3::hash(sealed);
    hex::encode(&hash.as_bytes()[..8])
}

/// Who this node is, and what it needs to certify itself.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) sealer: Arc<Sealer>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Links {
    /// From now on this is a node of a cluster, with a new certificate.
    pub(crate) fn be_node(&self, member: &Member, keyring: Keyring) -> Result<()> {
        let authorities = keyring.open(member.cluster, &member.sealer)?;
        let authorities: Vec<&Authority> = authorities.iter().collect();
        let now = member.clock.wall();
        self.tls.be_node(member.cluster, member.node, &authorities, now)?;
        self.certified_ms.store(now.0, Ordering::Relaxed);
        self.keyring.store(Arc::new(keyring));
        // It is the same one for as long as the process runs.
        let _ = self.me.set(NodeIdentity { cluster: member.cluster, node: member.node });
        Ok(())
    }

    /// Starts the job that keeps certificates and trusted authorities as control state has them.
    pub(crate) fn follow_authorities(
        self: Arc<Self>,
        jobs: &mut JobSet,
        member: Member,
        metadata: Arc<dyn MetadataClient>,
    ) {
        let state = (self, member, metadata);
        jobs.every(
            "node-certificate",
            LOOK_EVERY,
            &state,
            |(links, member, metadata)| async move { Ok(links.renew(&member, &*metadata).await?) },
        );
    }

    async fn renew(&self, member: &Member, metadata: &dyn MetadataClient) -> Result<()> {
        let known = Keyring::clone(&self.keyring.load());
        // A node that nobody speaks with goes on with what it knows: an old certificate may be the reason.
        let keyring = current_keyring(metadata).await.unwrap_or_else(|| known.clone());
        let now = member.clock.wall();
        let made = TimestampMs(self.certified_ms.load(Ordering::Relaxed));
        if keyring != known || is_due(made, now) {
            let names = keyring.names();
            self.be_node(member, keyring)?;
            self.tls.allow_joining(&self.secret, now)?;
            tracing::info!(authorities = ?names, "renewed this node's certificate");
        }
        Ok(())
    }
}

/// The authorities by control state; `None` while it is not known, or names none.
async fn current_keyring(metadata: &dyn MetadataClient) -> Option<Keyring> {
    let view = metadata.control(Freshness::Confirmed).await.ok()?;
    let sealed = |name: &str| view.sealed_secret(name).map(|s| s.map(|s| s.sealed_secret));
    let keyring = Keyring::read(sealed).ok()?;
    Some(keyring).filter(|keyring| !keyring.is_empty())
}

/// Whether certificates made at a time are to be made again. By the wall clock, which they are validated against: a machine
/// may start with one that is years off.
fn is_due(made: TimestampMs, now: TimestampMs) -> bool {
    now.0 > made.0 + RENEW_EVERY_MS || now.0 + SET_BACK_MS < made.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_renewed_in_time_whatever_the_clock_does() {
        let made = TimestampMs(1_800_000_000_000);
        let after = |days: i64| {
            let moved = made.0.checked_add_signed(days * 24 * 3_600 * 1_000);
            is_due(made, TimestampMs(moved.unwrap()))
        };
        assert!(!after(0) && !after(29) && after(31));
        assert!(after(400), "the clock was set right after the start");
        assert!(!after(-1) && after(-3));
    }

    #[test]
    fn the_first_authority_certifies_and_none_counts_twice() {
        let check = |rows: [&'static str; 3], expected: &[&'static str]| {
            let [now, next, former] = rows;
            let read = Keyring::read(|name| {
                let key = match name {
                    AUTHORITY => now,
                    NEXT => next,
                    _ => former,
                };
                Ok::<_, ()>((!key.is_empty()).then(|| Bytes::from_static(key.as_bytes())))
            });
            let expected = expected.iter().map(|key| Bytes::from_static(key.as_bytes()));
            assert_eq!(read, Ok(Keyring(expected.collect())));
        };
        check(["a", "", ""], &["a"]);
        check(["a", "b", ""], &["a", "b"]);
        check(["b", "b", "a"], &["b", "a"]);
        check(["b", "b", "b"], &["b"]);
    }
}
