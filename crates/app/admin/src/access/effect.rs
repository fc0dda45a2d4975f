//! What the change of one object grants and withdraws, and to whom.

use super::edits::{Subject, configuration, differences, without};
use super::{Difference, Scope, compare};
use crate::error::AdminError;
use crate::table_access::words::{grant_views, target_text};
use lakeport_admin_api::{AccessChange, AccessObject, GrantLevel};
use lakeport_iam::statements::Statements;
use lakeport_metadata::control::edits::Object;
use lakeport_metadata::control::{ControlView, Grantee};
use lakeport_settings::changes::{deletion, effective_value, in_words};
use lakeport_types::parse_duration;
use std::collections::{BTreeMap, BTreeSet};

/// Prefixes of the names of the settings that give nobody access. Any other may, including one that is added later.
const OPERATIONAL: &str = "admission. audit. change_log. clock. encryption. feature_level. garbage. heal. lifecycle. multipart. \
    local_copies. orphans. ranges. rebalance rebuild. recovery_window. replication.recovery_window replication.upload_priority \
    s3.delta_commit_guard s3.iceberg_delete_guard scrub. storage. iceberg.compaction \
    iceberg.namespace_separator iceberg.snapshot_management iceberg.undrop_period iceberg.unreferenced_file_removal \
    delta_sharing.discovery_interval delta_sharing.endpoint delta_sharing.fair_scheduling delta_sharing.limit. \
    delta_sharing.prepare_copies delta_sharing.provider_name delta_sharing.rewrite_cache_size \
    delta_sharing.token_expiry_warning tls.endpoint_check";

#[derive(Default)]
pub(crate) struct Effect {
    pub(crate) changes: Vec<AccessChange>,
    pub(crate) widens: Vec<String>,
    pub(crate) narrows: Vec<String>,
    pub(crate) deletes: Option<String>,
    /// Those that a bucket policy names.
    pub(crate) principals: Vec<String>,
}

impl Effect {
    pub(crate) fn of(
        views: [&ControlView; 2],
        object: &Object,
        subject: &Subject,
    ) -> Result<Self, AdminError> {
        let [before, after] = views;
        let mut effect = Self::default();
        if let Some(scope) = scope_of(object) {
            effect.changes = Difference::between(before, after, &scope)?.changes;
        }
        let mut label = format!("{} {}", subject.kind, subject.name);
        match object {
            Object::Share(_) | Object::Recipient(_) | Object::Token(_) => {
                effect.add_sharing(&subject.name);
                return Ok(effect);
            }
            Object::Secret(_) => {}
            Object::Setting(name) => {
                effect.add_setting(name, before.setting_value(name)?, after.setting_value(name)?)
            }
            Object::AccessKey(id) if before.access_key(id)?.is_none() => {
                label = format!(
                    "user {}",
                    after.access_key(id)?.and_then(|key| key.user).unwrap_or_default()
                );
                effect.widens.push("gets a new access key".to_owned());
            }
            Object::Policy(_) if holders(after, object)?.is_empty() => {}
            _ => effect.add_identity(views, object)?,
        }
        for line in effect.widens.iter_mut().chain(&mut effect.narrows) {
            *line = format!("{label}: {line}");
        }
        Ok(effect)
    }

    fn add_sharing(&mut self, holder: &str) {
        for change in &mut self.changes {
            // The real token will have another ID.
            if change.object == AccessObject::Token && change.before.is_none() {
                for line in &mut change.widens {
                    *line = line.replace(&format!("the new token {}", change.name), "a new token");
                }
            }
            self.widens.extend(change.widens.clone());
            let name = &change.name;
            let label = match &change.object {
                AccessObject::Table | AccessObject::Source | AccessObject::Volume => {
                    format!("{holder}.{name}")
                }
                object => format!("{object} {name}"),
            };
            match (&change.before, &change.after) {
                (Some(_), None) if change.object == AccessObject::Grant => {
                    self.narrows
                        .push(format!("recipient {holder}: can no longer read share {name}"));
                }
                (Some(_), None) => self.narrows.push(format!("{label}: is removed")),
                (Some(old), Some(new)) => {
                    let lines = compare::narrowings(&change.object, old, new);
                    self.narrows.extend(lines.iter().map(|line| format!("{label}: {line}")));
                }
                (None, _) => {}
            }
        }
    }

    fn add_setting(&mut self, name: &str, old: Option<String>, new: Option<String>) {
        let [old, new] = [old, new].map(|value| effective_value(name, value.as_deref()));
        self.deletes = deletion(name, &old, &new);
        if old == new || OPERATIONAL.split(' ').any(|start| name.starts_with(start)) {
            return;
        }
        let is_narrower = match name {
            "s3.block_public_access" => new == "on",
            "delta_sharing.self_rotation" | "delta_sharing.default_history" | "iceberg.oauth" => {
                new == "off"
            }
            _ => {
                matches!((parse_duration(&old), parse_duration(&new)), (Ok(old), Ok(new)) if new < old && !new.is_zero())
            }
        };
        let old = in_words(&old);
        let new = in_words(&new);
        if is_narrower {
            self.narrows.push(format!("changes from {old} to {new}"))
        } else {
            self.widens.push(format!("changes from {old} to {new}, which may give more access"))
        }
    }

    fn add_identity(
        &mut self,
        views: [&ControlView; 2],
        object: &Object,
    ) -> Result<(), AdminError> {
        let [old, new] = views.map(|view| configuration(view, object));
        let [old, new] = [old?, new?].map(|all| without(all, &["description"]));
        let mut was = statements(views[0], object)?;
        let mut held = grants(views[0], object)?;
        // The members of a disabled group stay active, and lose its denials too.
        if matches!(object, Object::User(_) | Object::AccessKey(_) | Object::IdentityProvider(_)) {
            if new["enabled"] != true {
                let how = if new.is_null() { "is removed" } else { "is disabled" };
                self.narrows.extend((old["enabled"] == true).then(|| how.to_owned()));
                return Ok(());
            }
            if old["enabled"] == false {
                self.widens.push("is enabled".to_owned());
                was = Statements::default();
                held.clear();
            }
        }
        match object {
            Object::IdentityProvider(_) if old.is_null() => {
                self.widens.push(format!("users of {} can now sign in", new["issuer"]));
            }
            Object::IdentityProvider(_) => self.widens.extend(differences(&old, &new)),
            Object::AccessKey(_) if old["policy"].is_null() != new["policy"].is_null() => {
                if new["policy"].is_null() {
                    self.widens.push("gets all permissions of its user".to_owned())
                } else {
                    self.narrows.push("is limited by a policy".to_owned())
                }
            }
            _ => {
                let difference = was.compare(&statements(views[1], object)?);
                self.widens.extend(difference.widens);
                self.narrows.extend(difference.narrows);
                self.principals = difference.principals;
                self.add_grants(&held, &grants(views[1], object)?);
            }
        }
        Ok(())
    }

    fn add_grants(&mut self, old: &Grants, new: &Grants) {
        for (target, write) in new.iter().filter(|(target, write)| old.get(*target) < Some(*write))
        {
            let verbs = if *write { "read and write" } else { "read" };
            self.widens.push(format!("can now {verbs} {target}"));
        }
        for (target, write) in old.iter().filter(|(target, write)| new.get(*target) < Some(*write))
        {
            let verbs = match (new.contains_key(target), *write) {
                (true, _) => "write",
                (false, true) => "read and write",
                (false, false) => "read",
            };
            self.narrows.push(format!("loses the grant to {verbs} {target}"));
        }
    }
}

/// Granted tables and namespaces in words, and whether each may be written.
type Grants = BTreeMap<String, bool>;

/// The grants that count for a user, or for the members of a group.
fn grants(view: &ControlView, object: &Object) -> Result<Grants, AdminError> {
    let held = match object {
        Object::User(name) => {
            view.user(name)?.map(|user| view.table_grants_of(&user)).transpose()?
        }
        Object::Group(name) => {
            let group = view.group(name)?.filter(|group| group.enabled);
            group.map(|group| vec![(Grantee::Group(group.name), group.table_grants)])
        }
        _ => None,
    };
    let mut all = Grants::new();
    for grant in grant_views(view, &held.unwrap_or_default())? {
        *all.entry(target_text(&grant)).or_default() |= grant.access == GrantLevel::Write;
    }
    Ok(all)
}

fn scope_of(object: &Object) -> Option<Scope> {
    Some(match object.clone() {
        Object::Share(id) => Scope::Share(id),
        Object::Recipient(id) => Scope::Recipient(id),
        Object::Token(id) => Scope::Token(id),
        Object::User(name) => Scope::User(name),
        Object::Group(name) => Scope::Group(name),
        Object::AccessKey(id) => Scope::AccessKey(id),
        Object::Policy(name) => Scope::Policy(name),
        Object::IdentityProvider(name) => Scope::IdentityProvider(name),
        Object::BucketAccess(name) => Scope::BucketPolicy(name, None),
        Object::Setting(_) | Object::Secret(_) => return None,
    })
}

fn statements(view: &ControlView, object: &Object) -> Result<Statements, AdminError> {
    let mut policies = Vec::new();
    let mut own = None;
    match object {
        Object::User(name) => {
            if let Some(user) = view.user(name)? {
                policies = view.policies_of(&user)?;
            }
        }
        Object::Group(name) => {
            for name in view.group(name)?.iter().filter(|g| g.enabled).flat_map(|g| &g.policies) {
                policies.extend(view.policy(name)?);
            }
        }
        Object::Policy(name) => policies.extend(view.policy(name)?),
        Object::AccessKey(id) => own = view.access_key(id)?.and_then(|key| key.policy),
        Object::BucketAccess(name) => own = view.bucket_access(name)?.map(|row| row.policy),
        _ => {}
    }
    let mut all = Statements::default();
    for document in policies
        .into_iter()
        .map(|policy| policy.document)
        .chain(own.filter(|text| !text.is_empty()))
    {
        all.add(&document);
    }
    Ok(all)
}

/// Who has the access that an object gives.
pub(crate) fn holders(view: &ControlView, object: &Object) -> Result<Vec<Object>, AdminError> {
    let mut all = Vec::new();
    match object {
        Object::Share(id) => {
            for id in view.recipients_of_share(*id, None, usize::MAX)? {
                match view.recipient(id)?.and_then(|recipient| recipient.name) {
                    Some(_) => all.push(Object::Recipient(id)),
                    None => all.extend(
                        view.tokens_of_recipient(id)?.iter().map(|token| Object::Token(token.id)),
                    ),
                }
            }
        }
        Object::Token(id) => all.extend(view.token(*id)?.map(|token| match token.share {
            Some(_) => object.clone(),
            None => Object::Recipient(token.recipient),
        })),
        Object::Group(name) => {
            all.extend(view.members(name, None, usize::MAX)?.into_iter().map(Object::User))
        }
        Object::AccessKey(id) => {
            all.extend(view.access_key(id)?.and_then(|key| key.user).map(Object::User))
        }
        Object::Policy(name) => {
            let groups = view.groups(None, usize::MAX)?.into_iter();
            let groups: BTreeSet<_> =
                groups.filter(|g| g.policies.contains(name)).map(|g| g.name).collect();
            for user in view.users(None, usize::MAX)? {
                if user.policies.contains(name)
                    || user.groups.iter().any(|group| groups.contains(group))
                {
                    all.push(Object::User(user.name));
                }
            }
            all.extend(groups.into_iter().map(Object::Group));
            // A claim can name any policy.
            for provider in view.identity_providers()? {
                let mapped = provider.group_policies.iter().map(|group| &group.policy);
                if !provider.policy_claim.is_empty()
                    || mapped.chain(&provider.role_policies).any(|one| one == name)
                {
                    all.push(Object::IdentityProvider(provider.name));
                }
            }
        }
        Object::Recipient(_) | Object::User(_) | Object::IdentityProvider(_) => {
            all.push(object.clone())
        }
        Object::Setting(_) | Object::BucketAccess(_) | Object::Secret(_) => {}
    }
    Ok(all)
}
