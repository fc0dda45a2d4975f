use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use super::nodes::feature_level;
use crate::control::keys::{self as key, Holding};
use crate::control::limits::{ATTACHED_POLICIES_MAX, POLICIES_MAX, POLICY_BYTES_MAX};
use crate::control::names::check_identity_name;
use lakeport_iam::built_in_policy;
use lakeport_proto::control::{DeletePolicy, PolicyRow, PutPolicy, Reason};

/// Puts a policy. The document was parsed by the proposer: a parser may learn to accept more, and
/// what `apply` decides must not change with it.
pub(super) fn put_policy(change: &mut Change<'_>, command: PutPolicy) -> Applied {
    let name = &command.name;
    check::named("policy", name, check_identity_name(name))?;
    let row_key = key::name(key::POLICY, name);
    let there: Option<PolicyRow> = change.lookup("policy", &row_key)?;
    if there.is_none() && is_built_in(change, name)? {
        let detail = format!("policy {name} is built in");
        return Err(refuse(Reason::ReservedName, detail));
    }
    if command.document.is_empty() {
        return Err(check::invalid("the policy document is missing"));
    }
    check::at_most("the policy document", command.document.len(), POLICY_BYTES_MAX)?;
    let current = there.as_ref().map(|r| r.revision);
    check_basis(command.based_on.as_ref(), current, "the policy")?;
    if there.is_none() {
        change.grow(|c| &mut c.n_policies, POLICIES_MAX, "policies")?;
    }
    let row = PolicyRow {
        created_ms: there.map_or(change.now_ms(), |r| r.created_ms),
        updated_ms: change.now_ms(),
        revision: change.revise(Area::Iam),
        name: command.name,
        document: command.document,
    };
    change.put(&row_key, &row);
    Ok(done(row.revision))
}

/// Deletes a policy that is attached to nobody.
pub(super) fn delete_policy(change: &mut Change<'_>, command: &DeletePolicy) -> Applied {
    let name = &command.name;
    let row_key = key::name(key::POLICY, name);
    let row: PolicyRow = change.get("policy", &row_key, Reason::NoSuchPolicy, name)?;
    check_basis(command.based_on.as_ref(), Some(row.revision), "the policy")?;
    for holding in
        [Holding::PolicyOfUser, Holding::PolicyOfGroup, Holding::PolicyOfIdentityProvider]
    {
        if change.count(&key::holders(holding, name), 1)? > 0 {
            let detail = format!("policy {name} is attached to a user, group or identity provider");
            return Err(refuse(Reason::InUse, detail));
        }
    }
    let revision = change.revise(Area::Iam);
    change.shrink(|c| &mut c.n_policies);
    change.delete(&row_key);
    Ok(done(revision))
}

/// Whether a policy comes with every node of this cluster. One that was put under its name before is
/// a policy like any other, and goes first.
fn is_built_in(change: &Change<'_>, name: &str) -> Result<bool, Stop> {
    match built_in_policy(name) {
        Some(policy) => Ok(policy.since <= feature_level(change)?),
        None => Ok(false),
    }
}

/// Every policy that is to be attached exists.
pub(super) fn check_attached(change: &Change<'_>, policies: &[String]) -> Result<(), Stop> {
    check::distinct("policies", policies, ATTACHED_POLICIES_MAX)?;
    for name in policies {
        if !is_built_in(change, name)? && !change.exists(&key::name(key::POLICY, name))? {
            return Err(refuse(Reason::NoSuchPolicy, format!("policy {name} does not exist")));
        }
    }
    Ok(())
}

/// Brings the rows that say who holds what in line with a holder's new list.
pub(super) fn put_holdings(
    change: &mut Change<'_>,
    holding: Holding,
    holder: &str,
    before: &[String],
    after: &[String],
) {
    for held in before {
        change.delete(&key::holder(holding, held, holder));
    }
    for held in after {
        change.put_raw(&key::holder(holding, held, holder), &[]);
    }
}
