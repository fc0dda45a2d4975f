//! What a site holds, read from its rows and not through the replication code.

use anyhow::{Context, Result, ensure};
use futures::FutureExt;
use lakeport_metadata::{Freshness, MemoryMetadata, MetadataClient};
use lakeport_proto::control::SiteRole;
use lakeport_proto::index::{ListVersions, answer, query};
use std::collections::BTreeSet;
use uuid::Uuid;

pub(super) const WAREHOUSE: &str = "lake";
pub(super) const WAREHOUSE_ID: Uuid = Uuid::from_u128(7);
/// The description of a user that a client has disabled. A new user is also disabled, until its data has arrived.
pub(super) const REVOKED: &str = "revoked";

/// The result of one write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fact {
    /// Each version has a size of its own, which identifies it.
    Object {
        bucket: String,
        key: String,
        size: u64,
    },
    Namespace(String),
    User(String),
    /// A client has disabled the user.
    Disabled(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) facts: BTreeSet<Fact>,
    pub(super) enabled_users: BTreeSet<String>,
    pub(super) is_primary: bool,
    pub(super) is_drill: bool,
    /// A standby that claims that its tables are valid.
    pub(super) is_consistent_standby: bool,
    pub(super) epoch: u64,
}

impl Contents {
    pub(super) fn read(rows: &MemoryMetadata) -> Result<Self> {
        Self::query(rows).now_or_never().context("rows in memory never wait")?
    }

    async fn query(rows: &MemoryMetadata) -> Result<Self> {
        let view = rows.control(Freshness::Linearizable).await?;
        let mut facts = Vec::new();
        for bucket in view.buckets("", None, usize::MAX)? {
            if bucket.deleted.is_some() {
                continue;
            }
            let list =
                ListVersions { bucket_id: bucket.id.0, max_keys: 1_000, ..Default::default() };
            let listed = rows.query_index(bucket.index_group, query::Kind::ListVersions(list));
            let answer::Kind::Versions(page) = listed.await? else { continue };
            ensure!(!page.truncated, "a bucket has more than a page of versions");
            facts.extend(page.versions.into_iter().filter_map(|listed| {
                let size = listed.object.filter(|object| !object.delete_marker)?.size;
                Some(Fact::Object { bucket: bucket.name.clone(), key: listed.key, size })
            }));
        }
        for namespace in view.namespaces(WAREHOUSE_ID, &[], None, usize::MAX)? {
            facts.push(Fact::Namespace(namespace.levels.concat()));
        }
        let mut enabled_users = BTreeSet::new();
        for user in view.users(None, usize::MAX)? {
            enabled_users.extend(user.enabled.then(|| user.name.clone()));
            let is_revoked = !user.enabled && user.description == REVOKED;
            facts.extend(is_revoked.then(|| Fact::Disabled(user.name.clone())));
            facts.push(Fact::User(user.name));
        }
        let site = view.site()?;
        let is_primary = site.role() != SiteRole::Standby;
        let is_consistent = view.counters().standby.is_some_and(|standby| standby.is_consistent);
        Ok(Self {
            facts: facts.into_iter().collect(),
            enabled_users,
            is_primary,
            is_drill: site.is_drill,
            is_consistent_standby: !is_primary && is_consistent,
            epoch: site.epoch,
        })
    }

    /// The versions in a bucket whose keys have a prefix, in the order of their keys.
    pub(super) fn objects<'a>(
        &'a self,
        within: &'a str,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Fact)> {
        self.facts.iter().filter_map(move |fact| match fact {
            Fact::Object { bucket, key, .. } if bucket == within && key.starts_with(prefix) => {
                Some((key.as_str(), fact))
            }
            _ => None,
        })
    }

    /// Lines for the trace.
    pub(super) fn changes_since(&self, before: &Self) -> Vec<String> {
        let gained = self.facts.difference(&before.facts).map(|fact| format!("gains {fact:?}"));
        let lost = before.facts.difference(&self.facts).map(|fact| format!("loses {fact:?}"));
        let role = |of: &Self| match (of.is_primary, of.is_consistent_standby) {
            (true, _) => format!("is a primary of epoch {}", of.epoch),
            (_, true) => format!("is a consistent standby of epoch {}", of.epoch),
            _ => format!("is an incomplete standby of epoch {}", of.epoch),
        };
        gained.chain(lost).chain(Some(role(self)).filter(|now| *now != role(before))).collect()
    }
}
