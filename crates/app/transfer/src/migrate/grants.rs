//! Lets MinIO's users into the mirrored Iceberg tables.
//!
//! Those tables are in Lakeport's catalog, of which MinIO's policies say nothing. So when the migration ends, whoever may
//! read or write all files of such a table gets the same access to it as a grant.

use super::Migration;
use super::identities::{DESCRIPTION, Identities};
use super::mirrors::Mirror;
use super::target::Contents;
use lakeport_admin_api::{self as api, GrantLevel};
use lakeport_client::ClientError;
use lakeport_diagnostics::counted;
use lakeport_iam::{
    CONDITION_KEYS, Decision, EXISTING_OBJECT_TAG, EvalContext, Policy, REQUEST_OBJECT_TAG,
    evaluate_prefix,
};
use lakeport_metadata::control::ldap_dn;
use std::collections::{BTreeMap, BTreeSet};

const USER_NAME: &str = "aws:username";

/// A migrated user, or a group of the directory, whose members are not known.
struct Grantee<'a> {
    kind: &'static str,
    name: &'a str,
    policies: BTreeSet<&'a String>,
}

/// The policies of the target.
struct Rules<'a> {
    parsed: BTreeMap<&'a String, Policy>,
    /// Those of the directory's users and groups, any of which may apply to the same person.
    of_directory: BTreeSet<&'a String>,
}

pub(super) async fn apply(
    run: &Migration,
    identities: &Identities,
    mirrors: &[Mirror],
) -> Result<(), ClientError> {
    let tables: Vec<_> =
        mirrors.iter().filter(|mirror| mirror.is_in_place() && mirror.name.is_some()).collect();
    if tables.is_empty() {
        return Ok(());
    }
    let target = run.target.contents().await?;
    let grantees = grantees(&target);
    let rules = Rules::new(&target);
    for grantee in &grantees {
        let item = format!("grants:{}", grantee.name);
        if run.report.skips(&item) {
            continue;
        }
        let context = context_of(grantee);
        let levels: Vec<_> = tables
            .iter()
            .filter_map(|mirror| Some((*mirror, rules.level(grantee, &context, mirror)?)))
            .collect();
        if levels.is_empty() {
            continue;
        }
        if let Err(error) = run.isolate(grant(run, grantee, &levels).await).await? {
            let remedy = "skip the item, and give access with `lakeport table grant` or a policy";
            let why = format!("granting the mirrored Iceberg tables failed: {error}; {remedy}");
            run.report.difference(&item, why);
            continue;
        }
        let n_written = levels.iter().filter(|(_, level)| *level == GrantLevel::Write).count();
        let read = counted(levels.len() as u64, "mirrored Iceberg table");
        let granted = format!(
            "as its policies allow for their files, it may read {read} in the catalog, and write {n_written}"
        );
        run.report.note(&item, granted);
        for id in identities.limited_keys(grantee.name) {
            let why = "its own policy keeps it out of the catalog; create a key whose policy also allows s3tables actions";
            run.report.note(&format!("key:{id}"), why);
        }
    }
    Ok(())
}

fn grantees(target: &Contents) -> Vec<Grantee<'_>> {
    let mut all = BTreeMap::new();
    for user in target.users.values().filter(|user| user.description == DESCRIPTION) {
        let policies = user.policies.iter().collect();
        all.insert(("user", user.name.as_str()), policies);
    }
    for group in target.groups.values().filter(|group| group.enabled) {
        for member in &group.members {
            if let Some(policies) = all.get_mut(&("user", member.as_str())) {
                BTreeSet::extend(policies, &group.policies);
            }
        }
        if group.description == DESCRIPTION && ldap_dn(&group.name).is_some() {
            all.insert(("group", group.name.as_str()), group.policies.iter().collect());
        }
    }
    all.into_iter().map(|((kind, name), policies)| Grantee { kind, name, policies }).collect()
}

/// A grant has no conditions, so an Allow with one must not count, and a Deny with one must.
fn context_of(grantee: &Grantee<'_>) -> EvalContext {
    let mut context = EvalContext::new();
    for &key in CONDITION_KEYS.iter().chain(&[EXISTING_OBJECT_TAG, REQUEST_OBJECT_TAG]) {
        if key == USER_NAME && grantee.kind == "user" {
            context.set(key, grantee.name);
        } else {
            context.set_unknown(key);
        }
    }
    context
}

impl<'a> Rules<'a> {
    fn new(target: &'a Contents) -> Self {
        let parsed = target.policies.iter().filter_map(|(name, policy)| {
            Some((name, Policy::parse(&policy.document.to_string()).ok()?))
        });
        let users = target.users.values().map(|user| (&user.name, &user.policies));
        let groups = target.groups.values().map(|group| (&group.name, &group.policies));
        let holders = users.chain(groups).filter(|(name, _)| ldap_dn(name).is_some());
        Self {
            parsed: parsed.collect(),
            of_directory: holders.flat_map(|(_, policies)| policies).collect(),
        }
    }

    fn level(
        &self,
        grantee: &Grantee<'_>,
        context: &EvalContext,
        mirror: &Mirror,
    ) -> Option<GrantLevel> {
        let folder = format!("arn:aws:s3:::{}/{}", mirror.table.bucket, mirror.table.key(""));
        // A policy that can't be read may have a Deny.
        let decide = |names: &BTreeSet<&String>, action| {
            let policies: Option<Vec<_>> = names.iter().map(|name| self.parsed.get(name)).collect();
            Some(evaluate_prefix(policies?, action, &folder, context))
        };
        let allows = |action| {
            let may_be_denied = ldap_dn(grantee.name).is_some()
                && decide(&self.of_directory, action)
                    .is_none_or(|found| matches!(found, Decision::ExplicitDeny { .. }));
            !may_be_denied && decide(&grantee.policies, action).is_some_and(|one| one.is_allowed())
        };
        allows("s3:GetObject")
            .then(|| if allows("s3:PutObject") { GrantLevel::Write } else { GrantLevel::Read })
    }
}

async fn grant(
    run: &Migration,
    grantee: &Grantee<'_>,
    levels: &[(&Mirror, GrantLevel)],
) -> Result<(), ClientError> {
    let api = &run.target.api;
    for (mirror, level) in levels {
        let mut namespace = mirror.name.clone().unwrap_or_default();
        let table = namespace.pop();
        let warehouse = mirror.table.bucket.clone();
        let mut change = api::TableGrantChange {
            target: api::TableTarget { warehouse, namespace, table, ..Default::default() },
            grantee: format!("{}:{}", grantee.kind, grantee.name),
            access: Some(level.clone()),
        };
        let previous = api.call(&api::GRANT_TABLE, [], &change).await?.previous_access;
        // A grant replaces the level of one that an administrator has made.
        if previous == Some(GrantLevel::Write) && change.access != previous {
            change.access = previous;
            api.call(&api::GRANT_TABLE, [], &change).await?;
        }
    }
    Ok(())
}
