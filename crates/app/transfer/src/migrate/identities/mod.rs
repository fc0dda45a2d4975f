//! Policies, users, groups and access keys: what the target is to have ([`plan`]), and how it gets there ([`sync`]).

mod directory;
mod plan;
mod sync;

pub(super) use directory::Directory;
pub(super) use sync::{apply, compare};

use super::report::Report;
use lakeport_iam::minio;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The description of migrated users and groups. A later run changes and removes only those.
pub(super) const DESCRIPTION: &str = "Migrated from MinIO";
const ROOT: &str = "root";
/// The item for all users and groups of LDAP and OpenID Connect.
const EXTERNAL: &str = "external-identities";
/// The item that accepts [`minio::Translation::restricts_version_listing`].
pub(super) const VERSION_LISTING: &str = "version-listing";

/// All by their names in Lakeport.
#[derive(Default)]
pub(super) struct Identities {
    pub(super) policies: BTreeMap<String, Value>,
    pub(super) users: BTreeMap<String, Holder>,
    pub(super) groups: BTreeMap<String, Holder>,
    pub(super) keys: BTreeMap<String, Key>,
    /// Policies that are skipped, for which the target may have a replacement, or of which it has its own equal.
    replaced: BTreeSet<String>,
    directory: Directory,
}

/// A user or group.
#[derive(Default)]
pub(super) struct Holder {
    enabled: bool,
    policies: BTreeSet<String>,
    /// Of a group.
    members: BTreeSet<String>,
    /// What its policies name in MinIO; for a user also those of their groups.
    paths: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct Key {
    pub(super) user: String,
    pub(super) secret: String,
    enabled: bool,
    description: String,
    expires_ms: Option<u64>,
    policy: Option<Value>,
    /// What its own policy and those of its user name.
    pub(super) paths: BTreeSet<String>,
    pub(super) is_compared: bool,
}

impl Identities {
    /// The items that the claim must have before they are applied.
    pub(super) fn items(&self) -> impl Iterator<Item = String> {
        let keys = self.keys.keys().map(|id| format!("key:{id}"));
        keys.chain(self.policies.keys().map(|name| format!("policy:{name}")))
    }

    /// The access keys of a user that have their own policy.
    pub(super) fn limited_keys(&self, user: &str) -> Vec<&String> {
        let limited = self.keys.iter().filter(|(_, key)| key.user == user && key.policy.is_some());
        limited.map(|(id, _)| id).collect()
    }

    pub(super) fn is_enabled(&self, key: &Key) -> bool {
        key.enabled && self.users.get(&key.user).is_none_or(|user| user.enabled)
    }
}

/// Translates the policy of an item, or blocks the item.
pub(super) fn translate(
    report: &Report,
    item: &str,
    policy: &Value,
    bucket: Option<&str>,
) -> Option<Value> {
    let translation =
        minio::translate(policy, bucket).inspect_err(|why| report.block(item, why)).ok()?;
    if !translation.omitted_actions.is_empty() {
        let actions = Vec::from_iter(translation.omitted_actions).join(", ");
        report.note(item, format!("left out, because no request in Lakeport has them: {actions}"));
    }
    if translation.restricts_version_listing {
        report.note(item, "it denies only one of s3:ListBucket and s3:ListBucketVersions");
        report.block(VERSION_LISTING, "MinIO lists versions if one of these two actions is allowed, even if the other is denied. Lakeport would deny it");
    }
    Some(translation.document)
}

pub(super) fn is_migrated(policy: &Value) -> bool {
    policy["Id"] == minio::TRANSLATED_ID
}
