use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use super::policies::{check_attached, put_holdings};
use crate::control::keys::{self as key, Holding};
use crate::control::limits::{
    AUDIENCES_MAX, GROUP_POLICIES_MAX, IDENTITY_PROVIDERS_MAX, JWKS_BYTES_MAX,
    PROVIDER_PATTERNS_MAX,
};
use crate::control::names::check_identity_name;
use lakeport_proto::control::{
    DeleteIdentityProvider, IdentityProviderRow, PutIdentityProvider, Reason,
};

const WHAT: &str = "identity provider";

/// Makes an identity provider, or replaces what is known of one. What its URLs lead to is checked by the
/// proposer.
pub(super) fn put_provider(change: &mut Change<'_>, command: PutIdentityProvider) -> Applied {
    let mut row =
        command.provider.ok_or_else(|| check::invalid("the identity provider is missing"))?;
    check_row(&row)?;
    check_attached(change, &row.role_policies)?;
    let row_key = key::name(key::IDENTITY_PROVIDER, &row.name);
    let there: Option<IdentityProviderRow> = change.lookup(WHAT, &row_key)?;
    let current = there.as_ref().map(|r| r.revision);
    check_basis(command.based_on.as_ref(), current, "the identity provider")?;
    let n = change.count(&[key::IDENTITY_PROVIDER], IDENTITY_PROVIDERS_MAX)?;
    if there.is_none() && n == IDENTITY_PROVIDERS_MAX {
        let detail = format!("the limit of {n} identity providers is reached");
        return Err(refuse(Reason::LimitReached, detail));
    }
    row.created_ms = there.as_ref().map_or(change.now_ms(), |r| r.created_ms);
    row.updated_ms = change.now_ms();
    row.revision = change.revise(Area::Iam);
    let before = there.unwrap_or_default().role_policies;
    hold(change, &row.name, &before, &row.role_policies);
    change.put(&row_key, &row);
    Ok(done(row.revision))
}

/// Deletes an identity provider, and with it ends all credentials that its tokens gave.
pub(super) fn delete_provider(
    change: &mut Change<'_>,
    command: &DeleteIdentityProvider,
) -> Applied {
    let name = &command.name;
    let row_key = key::name(key::IDENTITY_PROVIDER, name);
    let missing = Reason::NoSuchIdentityProvider;
    let row: IdentityProviderRow = change.get(WHAT, &row_key, missing, name)?;
    let basis = command.based_on.as_ref();
    check_basis(basis, Some(row.revision), "the identity provider")?;
    let revision = change.revise(Area::Iam);
    hold(change, name, &row.role_policies, &[]);
    change.delete(&row_key);
    Ok(done(revision))
}

fn check_row(row: &IdentityProviderRow) -> Result<(), Stop> {
    check::named(WHAT, &row.name, check_identity_name(&row.name))?;
    check::id(WHAT, &row.provider_id)?;
    check::present("the URL of the configuration", &row.config_url)?;
    check::present("the issuer", &row.issuer)?;
    check::distinct("audiences", &row.audiences, AUDIENCES_MAX)?;
    if row.audiences.is_empty() {
        return Err(check::invalid("an identity provider needs at least one audience"));
    }
    for audience in &row.audiences {
        check::present("an audience", audience)?;
    }
    check::label("the claim", &row.policy_claim)?;
    if row.policy_claim.is_empty() == row.role_policies.is_empty() {
        let detail =
            "set exactly one of a claim that names the policies and a fixed list of policies";
        return Err(check::invalid(detail));
    }
    check_guards(row)?;
    check::at_most("the key set", row.jwks.len(), JWKS_BYTES_MAX)?;
    if row.group_policies.len() > GROUP_POLICIES_MAX {
        let detail =
            format!("at most {GROUP_POLICIES_MAX} pairs of a group and a policy are allowed");
        return Err(check::invalid(detail));
    }
    for pair in &row.group_policies {
        check::present("a group", &pair.group)?;
        check::named("policy", &pair.policy, check_identity_name(&pair.policy))?;
    }
    check::description(&row.description)
}

/// What a provider can't give, and to whom, is stated for each one: what is forgotten must not be
/// open.
fn check_guards(row: &IdentityProviderRow) -> Result<(), Stop> {
    let has_claim = !row.policy_claim.is_empty();
    if has_claim == (row.allowed_policies.is_empty() && row.group_policies.is_empty()) {
        let detail = "a claim and a list of allowed policies must be set together";
        return Err(check::invalid(detail));
    }
    if !has_claim && row.subjects.is_empty() {
        let detail = "a fixed list of policies requires a list of allowed subjects";
        return Err(check::invalid(detail));
    }
    let max = PROVIDER_PATTERNS_MAX;
    check::distinct("allowed policies", &row.allowed_policies, max)?;
    for pattern in &row.allowed_policies {
        // One that no policy can be called by is a slip.
        let verdict = check_identity_name(&pattern.replace('*', "x"));
        check::named("allowed policy", pattern, verdict)?;
    }
    check::distinct("subjects", &row.subjects, max)?;
    for pattern in &row.subjects {
        check::present("a subject", pattern)?;
    }
    Ok(())
}

fn hold(change: &mut Change<'_>, name: &str, before: &[String], after: &[String]) {
    put_holdings(change, Holding::PolicyOfIdentityProvider, name, before, after);
}
