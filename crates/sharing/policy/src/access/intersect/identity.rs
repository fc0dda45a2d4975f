//! Users, groups, access keys, policies, identity providers and bucket policies.

use super::Result;
use super::{Merge, Side, common, common_limit, covers, earlier, key_of, name_in};
use bytes::Bytes;
use lakeport_iam::statements::{Statements, intersect};
use lakeport_iam::{BucketPolicy, built_in_policy};
use lakeport_metadata::control::replicated::{holder_keys, tag};
use lakeport_metadata::control::{IdentityProvider, ldap_dn};
use lakeport_proto::control::{
    AccessKeyRow, BucketAccessRow, GroupRow, IdentityProviderRow, LdapState, PolicyRow, UserRow,
};
use lakeport_settings::BLOCK_PUBLIC_ACCESS;
use serde_json::Value;

/// The policies and groups of a user, group or identity provider.
#[derive(Clone, Default)]
struct Attached {
    policies: Vec<String>,
    groups: Vec<String>,
}

impl Attached {
    fn of(policies: &[String], groups: &[String]) -> Self {
        Self { policies: policies.to_vec(), groups: groups.to_vec() }
    }

    fn without(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        rest.policies.retain(|name| !other.policies.contains(name));
        rest.groups.retain(|name| !other.groups.contains(name));
        rest
    }
}

/// The name of a policy that stands in for attachments which changed.
pub fn stand_in_name(document: &str) -> String {
    format!("withheld-{}", &blake3::hash(document.as_bytes()).to_hex()[..32])
}

/// Nodes cache parsed policies by revision, so a document that neither state has needs one of its own. It has 53 bits, which JSON
/// parsers read exactly.
fn revision_of(document: &str) -> u64 {
    let hash = blake3::hash(document.as_bytes());
    hash.as_bytes()[..6].iter().fold(16, |number, byte| number << 8 | u64::from(*byte))
}

fn model(provider: &IdentityProviderRow) -> Result<IdentityProvider> {
    provider.clone().try_into().map_err(|_| "the row of an identity provider is damaged".into())
}

/// The keys that are in both JSON Web Key Sets.
fn common_keys(old: &str, new: &str) -> Option<String> {
    if old == new {
        return Some(new.to_owned());
    }
    let keys = |text| serde_json::from_str::<Value>(text).ok()?.get("keys")?.as_array().cloned();
    let before = keys(old)?;
    let after = keys(new)?;
    let both: Vec<_> = after.iter().filter(|key| before.contains(key)).collect();
    match both.len() {
        0 => None,
        n if n == after.len() => Some(new.to_owned()),
        _ => Some(serde_json::json!({ "keys": both }).to_string()),
    }
}

impl Merge<'_> {
    /// Empty if there is no such policy.
    fn document(&self, side: Side, name: &str) -> Result<String> {
        Ok(match self.get::<PolicyRow>(side, &key_of(tag::POLICY, name))? {
            Some(row) => row.document,
            None => built_in_policy(name).map_or("", |policy| policy.document).to_owned(),
        })
    }

    /// The statements that count, and whether the rows that they come from are the same in both states.
    fn statements(&self, side: Side, attached: &Attached) -> Result<(Statements, bool)> {
        let mut names = attached.policies.clone();
        let mut is_settled = true;
        for name in &attached.groups {
            let key = key_of(tag::GROUP, name);
            let group = self.get::<GroupRow>(side, &key)?.filter(|group| group.enabled);
            names.extend(group.unwrap_or_default().policies);
            is_settled &= !self.old.contains_key(&key[..]);
        }
        let mut all = Statements::default();
        for name in names {
            all.add(&self.document(side, &name)?);
            is_settled &= !self.old.contains_key(&key_of(tag::POLICY, name)[..]);
        }
        Ok((all, is_settled))
    }

    /// What both have is narrowed in its own row. The rest can't just be dropped, since it may have a Deny.
    fn attachments(&mut self, old: &Attached, new: &Attached) -> Result<Attached> {
        let added = new.without(old);
        let removed = old.without(new);
        let (before, is_old_settled) = self.statements(Side::Old, &removed)?;
        let (after, is_new_settled) = self.statements(Side::New, &added)?;
        let allows_nothing = after.is_within(&Statements::default());
        if after.is_within(&before)
            && (is_new_settled || allows_nothing)
            && !self.any_grants(Side::New, &added.groups)?
        {
            return Ok(new.clone());
        }
        if before.is_within(&after)
            && is_old_settled
            && !self.any_grants(Side::Old, &removed.groups)?
        {
            return Ok(old.clone());
        }
        let mut both = new.without(&added);
        let rest = before.and(&after);
        if !rest.is_empty() {
            let document = rest.user_policy();
            let name = stand_in_name(&document);
            let revision = revision_of(&document);
            let row = PolicyRow { name, document, revision, ..PolicyRow::default() };
            self.put(&key_of(tag::POLICY, &row.name), &row)?;
            both.policies.push(row.name);
            both.policies.sort();
            both.policies.dedup();
        }
        Ok(both)
    }

    fn index(&mut self, key: &[u8], new: &Attached, merged: &Attached) -> Result<()> {
        for (attached, value) in [(new, None), (merged, Some(Bytes::new()))] {
            for holder in holder_keys(key, &attached.policies, &attached.groups) {
                self.set(&holder, value.clone())?;
            }
        }
        Ok(())
    }

    pub(super) fn user(&mut self, key: &[u8]) -> Result<()> {
        let (old, Some(mut row)) = self.both::<UserRow>(key)? else {
            return Ok(());
        };
        let mut old = old.unwrap_or(UserRow { enabled: row.ldap.is_some(), ..UserRow::default() });
        // What the directory reported needs no operator after a promotion: the directory is asked again.
        if (&old.ldap, &old.groups) != (&row.ldap, &row.groups)
            && let Some(account) = &mut row.ldap
        {
            if account.state() == LdapState::LdapActive {
                account.set_state(LdapState::LdapUnchecked);
            }
            old.groups.clone_from(&row.groups);
        }
        row.enabled &= old.enabled;
        if row.enabled {
            let new = Attached::of(&row.policies, &row.groups);
            let both = self.attachments(&Attached::of(&old.policies, &old.groups), &new)?;
            self.index(key, &new, &both)?;
            (row.policies, row.groups) = (both.policies, both.groups);
        }
        self.put_named(key, &row, !row.enabled)?;
        if row.enabled {
            row.table_grants = self.common_grants(key, &old.table_grants, &row.table_grants)?;
            self.put(key, &row)?;
        }
        Ok(())
    }

    /// A new group permits nothing until it gets members, which their own rows decide. An LDAP group would get them
    /// from the directory after a promotion, so its policies and grants wait.
    pub(super) fn group(&mut self, key: &[u8]) -> Result<()> {
        let (old, new) = self.both::<GroupRow>(key)?;
        let unmapped =
            ldap_dn(&name_in(key)).map(|_| GroupRow { enabled: true, ..GroupRow::default() });
        let (Some(old), Some(mut row)) = (old.or(unmapped), new) else {
            return Ok(());
        };
        let counted =
            |row: &GroupRow| Attached::of(if row.enabled { &row.policies } else { &[] }, &[]);
        let both = self.attachments(&counted(&old), &counted(&row))?;
        let is_enabled_in_both = old.enabled && row.enabled;
        // A disabled group denies nothing either.
        row.enabled = is_enabled_in_both || !both.policies.is_empty();
        if row.enabled {
            self.index(key, &Attached::of(&row.policies, &[]), &both)?;
            row.policies = both.policies;
        }
        self.put_named(key, &row, false)?;
        if row.enabled {
            let old = if is_enabled_in_both { old.table_grants } else { Vec::new() };
            row.table_grants = self.common_grants(key, &old, &row.table_grants)?;
            self.put(key, &row)?;
        }
        Ok(())
    }

    pub(super) fn access_key(&mut self, key: &[u8]) -> Result<()> {
        let (old, Some(mut row)) = self.both::<AccessKeyRow>(key)? else {
            return Ok(());
        };
        let old = old.unwrap_or_default();
        row.enabled &= old.enabled && (&old.user, &old.secret) == (&row.user, &row.secret);
        if row.enabled {
            row.expires_ms = earlier(old.expires_ms, row.expires_ms);
            // A key without a policy has all rights of its owner.
            let policy = if old.policy.is_empty() || row.policy.is_empty() {
                format!("{}{}", old.policy, row.policy)
            } else {
                intersect(&old.policy, &row.policy, Statements::user_policy)
            };
            if policy != row.policy {
                row.revision = revision_of(&policy);
                row.policy = policy;
            }
        }
        self.put_named(key, &row, !row.enabled)
    }

    /// Whether a claim can name the policy, which then counts without being attached.
    fn is_claimable(&self, name: &str) -> Result<bool> {
        for key in self.new.keys_under(&[tag::IDENTITY_PROVIDER])? {
            if let Some(provider) = self.get(Side::New, &key)?
                && model(&provider)?.allows_policy(name)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn policy(&mut self, key: &[u8]) -> Result<()> {
        let name = name_in(key);
        let old = self.document(Side::Old, &name)?;
        let new = self.document(Side::New, &name)?;
        if (old.is_empty() || new.is_empty())
            && (name == stand_in_name(&old) || !self.is_claimable(&name)?)
        {
            return Ok(());
        }
        let mut document = intersect(&old, &new, Statements::user_policy);
        if document == new {
            return Ok(());
        }
        if document.is_empty() {
            document = Statements::default().user_policy();
        }
        let times: PolicyRow = self.get(Side::New, key)?.unwrap_or_default();
        let row = PolicyRow { name, revision: revision_of(&document), document, ..times };
        self.put_named(key, &row, false)
    }

    pub(super) fn provider(&mut self, key: &[u8]) -> Result<()> {
        let (old, Some(new)) = self.both::<IdentityProviderRow>(key)? else {
            return Ok(());
        };
        let both = self.common_provider(&old.unwrap_or_default(), &new)?;
        let roles = Attached::of(&new.role_policies, &[]);
        let row = both.unwrap_or(IdentityProviderRow { enabled: false, ..new });
        self.index(key, &roles, &Attached::of(&row.role_policies, &[]))?;
        self.put_named(key, &row, !row.enabled)
    }

    /// `None` if it has to be disabled.
    fn common_provider(
        &mut self,
        old: &IdentityProviderRow,
        new: &IdentityProviderRow,
    ) -> Result<Option<IdentityProviderRow>> {
        let kind = |row: &IdentityProviderRow| {
            let names = [&row.issuer, &row.access_token_issuer, &row.config_url, &row.policy_claim]
                .map(String::clone);
            let grants = [&row.role_policies, &row.allowed_policies].map(Vec::is_empty);
            (row.enabled, row.provider_id.clone(), names, grants, row.group_policies.is_empty())
        };
        let (true, Some(jwks), Some(subjects), Some(audiences)) = (
            new.enabled && kind(old) == kind(new),
            common_keys(&old.jwks, &new.jwks),
            common_limit(&old.subjects, &new.subjects, covers),
            common_limit(&old.audiences, &new.audiences, str::eq),
        ) else {
            return Ok(None);
        };
        let mut row = IdentityProviderRow { jwks, subjects, audiences, ..new.clone() };
        row.group_paths &= old.group_paths;
        row.group_policies.retain(|pair| old.group_policies.contains(pair));
        row.allowed_policies = common(&old.allowed_policies, &new.allowed_policies, covers);
        if self.loses_deny(Side::Old, old, &row)? || self.loses_deny(Side::New, new, &row)? {
            return Ok(None);
        }
        let [before, after] = [old, new].map(|row| Attached::of(&row.role_policies, &[]));
        row.role_policies = self.attachments(&before, &after)?.policies;
        Ok(Some(row).filter(|row| kind(row) == kind(new)))
    }

    /// Whether a claim may get a policy with a Deny from `whole`, and not from `part`.
    fn loses_deny(
        &self,
        side: Side,
        whole: &IdentityProviderRow,
        part: &IdentityProviderRow,
    ) -> Result<bool> {
        let whole = model(whole)?;
        let part = model(part)?;
        for key in self.keys_under(&[tag::POLICY])? {
            let name = name_in(&key);
            let mut pairs = whole.group_policies.iter().filter(|pair| pair.policy == name);
            let is_kept = part.allows_policy(&name)
                && part.group_paths == whole.group_paths
                && pairs.all(|pair| part.group_policies.contains(pair));
            if whole.allows_policy(&name)
                && !is_kept
                && Statements::of(&self.document(side, &name)?).has_deny()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn bucket_access(&mut self, key: &[u8]) -> Result<()> {
        let bucket = name_in(key);
        let (old, new) = self.both::<BucketAccessRow>(key)?;
        let old = old.unwrap_or_default();
        let new = new.unwrap_or_default();
        let policy = intersect(&old.policy, &new.policy, |both| both.bucket_policy(&bucket));
        let mut row = BucketAccessRow { policy, ..new.clone() };
        if let Some(before) = old.public_access_block {
            let block = row.public_access_block.get_or_insert_default();
            block.block_public_acls |= before.block_public_acls;
            block.ignore_public_acls |= before.ignore_public_acls;
            block.block_public_policy |= before.block_public_policy;
            block.restrict_public_buckets |= before.restrict_public_buckets;
        }
        // A block applies to all of a public policy, and would not apply to a part of it that is not public.
        let parsed = |row: &BucketAccessRow| BucketPolicy::parse(&row.policy, &bucket);
        for (side, whole) in [(Side::Old, &old), (Side::New, &new)] {
            let is_restricted =
                whole.public_access_block.is_some_and(|b| b.restrict_public_buckets)
                    || self.value(side, &BLOCK_PUBLIC_ACCESS)?;
            if is_restricted
                && parsed(whole).is_ok_and(|policy| policy.is_public())
                && parsed(&row).is_ok_and(|part| part.allows_everybody() && !part.is_public())
            {
                let mut rest = Statements::of(&row.policy);
                rest.drop_allows_for_everybody();
                row.policy = rest.bucket_policy(&bucket);
            }
        }
        if row != new {
            row.revision = old.revision.max(new.revision);
            if row.policy.is_empty() && row.public_access_block.is_none() {
                self.set(key, None)?
            } else {
                self.put(key, &row)?
            };
            self.note(tag::BUCKET_ACCESS, bucket, false);
        }
        Ok(())
    }
}
