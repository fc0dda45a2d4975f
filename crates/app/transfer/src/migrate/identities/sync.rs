//! Makes the target's identities those of the plan, and compares them.

use super::{DESCRIPTION, Holder, Identities, Key, is_migrated};
use crate::migrate::target::Contents;
use crate::migrate::{Migration, optional};
use lakeport_admin_api as api;
use lakeport_client::ClientError;
use lakeport_client::api::{Basis, json_body};
use lakeport_client::s3::{S3, parse_time_ms};
use lakeport_metadata::control::ldap_dn;
use std::collections::BTreeSet;

/// An expiry is set as a lifetime, so it moves by as much as the clock of a signer may be off.
const EXPIRY_SKEW_MS: u64 = 15 * 60 * 1_000;

/// What differs between the plan and the target. A name that the plan lacks is to be removed.
struct Changes<'a> {
    policies: BTreeSet<&'a String>,
    users: BTreeSet<&'a String>,
    groups: BTreeSet<&'a String>,
    stale_keys: Vec<&'a str>,
}

impl<'a> Changes<'a> {
    fn between(plan: &'a Identities, target: &'a Contents) -> Self {
        let brought = target.claim().map_or_else(|| target.marked_items(), |claim| claim.items);
        let of_users = target.users.values().map(|user| (&user.description, &user.policies));
        let of_groups = target.groups.values().map(|group| (&group.description, &group.policies));
        let own_holders = of_users.chain(of_groups).filter(|(text, _)| *text != DESCRIPTION);
        let still_used: BTreeSet<_> = own_holders.flat_map(|(_, policies)| policies).collect();
        let policies = plan.policies.keys().chain(target.policies.keys());
        let policies =
            policies.filter(|name| match (plan.policies.get(*name), target.policies.get(*name)) {
                (None, Some(found)) => {
                    is_migrated(&found.document)
                        && brought.contains(&format!("policy:{name}"))
                        && !plan.replaced.contains(*name)
                        && !still_used.contains(name)
                }
                (wanted, found) => wanted != found.map(|policy| &policy.document),
            });
        let users = plan.users.keys().chain(target.users.keys());
        let users = users.filter(|name| match (plan.users.get(*name), target.users.get(*name)) {
            (Some(wanted), Some(found)) => !wanted.equals(found.enabled, &found.policies, &[]),
            (_, found) => found.is_none_or(|user| user.description == DESCRIPTION),
        });
        let groups = plan.groups.keys().chain(target.groups.keys());
        let groups =
            groups.filter(|name| match (plan.groups.get(*name), target.groups.get(*name)) {
                (Some(wanted), Some(found)) => {
                    let members = migrated_members(plan, target, found);
                    !wanted.equals(found.enabled, &found.policies, &members)
                }
                (_, found) => found.is_none_or(|group| group.description == DESCRIPTION),
            });
        let keys = target.key_owners().into_keys();
        let keys = keys.filter(|id| brought.contains(&format!("key:{id}")));
        Self {
            policies: policies.collect(),
            users: users.collect(),
            groups: groups.collect(),
            stale_keys: keys.filter(|id| !plan.keys.contains_key(*id)).collect(),
        }
    }
}

/// The members of a group without the target's own users, whom an administrator has added.
fn migrated_members(plan: &Identities, target: &Contents, group: &api::UserGroup) -> Vec<String> {
    let is_migrated = |name: &&String| {
        plan.users.contains_key(*name)
            || target.users.get(*name).is_some_and(|user| user.description == DESCRIPTION)
    };
    group.members.iter().filter(is_migrated).cloned().collect()
}

impl Holder {
    fn equals(&self, enabled: bool, policies: &[String], members: &[String]) -> bool {
        self.enabled == enabled
            && self.policies.iter().eq(BTreeSet::from_iter(policies))
            && self.members.iter().eq(BTreeSet::from_iter(members))
    }
}

/// Keys come last, so that an interrupted run leaves no new user with an Allow and without a group's Deny. Returns
/// the items of the claim that it has removed.
pub(in crate::migrate) async fn apply(
    run: &Migration,
    plan: &Identities,
) -> Result<BTreeSet<String>, ClientError> {
    let api = &run.target.api;
    let target = run.target.contents().await?;
    let changes = Changes::between(plan, &target);
    let mut removed = BTreeSet::new();
    for &id in &changes.stale_keys {
        optional(api.call(&api::DELETE_ACCESS_KEY, [id], &()).await)?;
        removed.insert(format!("key:{id}"));
    }
    for (name, document) in plan.policies.iter().filter(|(name, _)| changes.policies.contains(name))
    {
        api.call_raw(&api::PUT_POLICY, [name], json_body(document)?, Basis::Any).await?;
    }
    for (name, user) in plan.users.iter().filter(|(name, _)| changes.users.contains(name)) {
        let spec = api::UserSpec {
            policies: user.policies.iter().cloned().collect(),
            description: DESCRIPTION.to_owned(),
            enabled: user.enabled,
        };
        api.call(&api::PUT_USER, [name], &spec).await?;
    }
    for name in changes.groups {
        let wanted = plan.groups.get(name);
        let members = target.groups.get(name).map(|found| match wanted {
            Some(_) => migrated_members(plan, &target, found),
            None => found.members.clone(),
        });
        put_group(run, name, wanted, members.into_iter().flatten().collect()).await?;
    }
    for name in changes.users.into_iter().filter(|name| !plan.users.contains_key(*name)) {
        api.call(&api::DELETE_USER, [name], &()).await?;
    }
    for name in changes.policies.into_iter().filter(|name| !plan.policies.contains_key(*name)) {
        api.call(&api::DELETE_POLICY, [name], &()).await?;
        removed.insert(format!("policy:{name}"));
    }
    if let Some(spec) = &plan.directory.missing {
        api.call(&api::PUT_LDAP, [], spec).await?;
    } else if plan.directory.is_used
        && let Err(error) = api.call(&api::SYNC_LDAP, [], &()).await
    {
        run.report.difference(
            "ldap",
            format!("the groups of its users can't be brought up to date: {error}"),
        );
    }
    for (done, (id, key)) in (0..).zip(&plan.keys) {
        run.report.progress("copying access keys", done, Some(plan.keys.len() as u64));
        if !(plan.is_enabled(key)
            && has_key(run, id, key).await?
            && accepts_secret(run, id, key).await)
        {
            put_key(run, id, key).await?;
        }
    }
    Ok(removed)
}

/// `members` are those of its present members that may be removed.
async fn put_group(
    run: &Migration,
    name: &str,
    wanted: Option<&Holder>,
    members: BTreeSet<String>,
) -> Result<(), ClientError> {
    // The server removes a directory group that has no policies.
    let is_local = ldap_dn(name).is_none();
    let empty = Holder { enabled: !is_local, ..Holder::default() };
    let group = wanted.unwrap_or(&empty);
    let change = api::UserGroupChange {
        expected_members: None,
        policies: Some(group.policies.iter().cloned().collect()),
        description: Some(DESCRIPTION.to_owned()),
        enabled: Some(group.enabled),
        add_members: group.members.difference(&members).cloned().collect(),
        remove_members: members.difference(&group.members).cloned().collect(),
    };
    run.target.api.call(&api::PUT_USER_GROUP, [name], &change).await?;
    if wanted.is_none() && is_local {
        run.target.api.call(&api::DELETE_USER_GROUP, [name], &()).await?;
    }
    Ok(())
}

/// Whether the target has this key, whatever its secret.
async fn has_key(run: &Migration, id: &str, key: &Key) -> Result<bool, ClientError> {
    let found = optional(run.target.api.get(&api::GET_ACCESS_KEY, [id]).await)?;
    Ok(found.is_some_and(|found| {
        let expires_ms = found.expires_at.as_deref().and_then(parse_time_ms);
        (&found.user, found.enabled, &found.policy) == (&key.user, key.enabled, &key.policy)
            && expires_ms.unwrap_or(0).abs_diff(key.expires_ms.unwrap_or(0)) <= EXPIRY_SKEW_MS
    }))
}

/// A stored secret can't be read, only tried.
async fn accepts_secret(run: &Migration, id: &str, key: &Key) -> bool {
    let s3 = S3::new(run.target.s3.store().with_credentials(id, &key.secret));
    s3.buckets(None).await.err().is_none_or(|error| error.code() == "AccessDenied")
}

async fn put_key(run: &Migration, id: &str, key: &Key) -> Result<(), ClientError> {
    let api = &run.target.api;
    let now = run.target.s3.store().now();
    let spec = api::AccessKeySpec {
        access_key: Some(id.to_owned()),
        secret_key: Some(key.secret.clone()),
        description: key.description.clone(),
        expires: key.expires_ms.map(|at| format!("{}s", (at.saturating_sub(now.0) / 1_000).max(1))),
        policy: key.policy.clone(),
    };
    optional(api.call(&api::DELETE_ACCESS_KEY, [id], &()).await)?;
    api.call(&api::CREATE_ACCESS_KEY, [&key.user], &spec).await?;
    if !key.enabled {
        api.call(&api::SET_ACCESS_KEY_STATUS, [id], &api::AccessKeyStatus { enabled: false })
            .await?;
    }
    Ok(())
}

/// The secrets of keys are compared by using them, with the rights.
pub(in crate::migrate) async fn compare(
    run: &Migration,
    plan: &Identities,
) -> Result<(), ClientError> {
    let target = run.target.contents().await?;
    let changes = Changes::between(plan, &target);
    if run.args.verify_only && plan.directory.missing.is_some() {
        run.report.difference("ldap", "only MinIO has an LDAP configuration");
    }
    let stale_keys: Vec<String> = changes.stale_keys.into_iter().map(Into::into).collect();
    let mut keys: BTreeSet<&String> = stale_keys.iter().collect();
    for (id, key) in &plan.keys {
        keys.extend((!has_key(run, id, key).await?).then_some(id));
    }
    for (kind, names) in [
        ("policy", changes.policies),
        ("user", changes.users),
        ("group", changes.groups),
        ("key", keys),
    ] {
        for name in names {
            run.report
                .difference(&format!("{kind}:{name}"), "it differs, or only one store has it");
        }
    }
    Ok(())
}
