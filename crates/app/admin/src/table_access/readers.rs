//! Lists everybody who has access to a table.

use super::target::{BATCH, Entry, Target, is_versioned};
use super::words::{grant_view, limit_text, reason};
use super::{admit, simulate};
use crate::access::readers::{self, READERS_MAX};
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api::{
    AccessExtent, ActivityQuery, IdentityAccess, IdentityKind, TableAccess, TableGrantView,
    TableTarget, TargetKind,
};
use lakeport_audit::SourceFilter;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_gateway::{Caller, Examined, Extent, Requester, Resource, Rule, Simulation};
use lakeport_iam::{Action, BUILT_IN_POLICIES};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{
    AccessKey, ControlView, Grantee, IdentityProvider, ReadError, TableGrant, TableLocations,
};
use std::collections::BTreeSet;

pub(super) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<TableTarget>,
) -> Result<Json<TableAccess>, AdminError> {
    admit(&caller).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let found = Target::find(&view, &body.parse()?)?;
    found.authorize(&admin, &caller, Action::GetTablePolicy).await?;
    let (target, target_kind) = found.to_api();
    let mut access = TableAccess { target, target_kind, ..TableAccess::default() };
    let table = match &found {
        Target::Entry(entry) => Some(entry.examine(&admin, &view).await?),
        Target::Namespace(_) => None,
        Target::Unknown(unknown) => {
            // A folder has no namespace, whatever its path looks like.
            let warehouse = unknown.bucket.clone();
            let path = unknown.delta_url(&admin).await?.ok_or_else(|| unknown.missing())?;
            caller.authorize(&Resource::Table { warehouse, uuid: uuid::Uuid::nil() }).await?;
            let locations = TableLocations::single(&path);
            access.target = TableTarget { path, ..TableTarget::default() };
            access.target_kind = TargetKind::Delta;
            Some(Examined::location(&locations, is_versioned(&admin, &unknown.bucket).await?))
        }
    };
    if table.is_some() {
        Box::pin(add_recipients(&admin, &caller, &view, &found, &mut access)).await?;
    }
    let mut access = simulate(&admin, move |gateway| {
        access.grants = grants_around(&view, &found)?;
        if let Some(table) = &table {
            access.identities = identities(&mut Simulation::new(gateway, &view), &view, table)?;
        }
        Ok(access)
    })
    .await?;
    if access.identities.len().max(access.recipients.len()).max(access.grants.len()) > READERS_MAX {
        access.identities.truncate(READERS_MAX);
        access.recipients.truncate(READERS_MAX);
        access.grants.truncate(READERS_MAX);
        let text = format!(
            "each list ends after {READERS_MAX} rows; `admin policy explain` checks one user"
        );
        access.warnings.push(Warning::new(Advice::PartialResult, text));
    }
    Ok(Json(access))
}

async fn add_recipients(
    admin: &Admin,
    caller: &Caller,
    view: &ControlView,
    target: &Target,
    access: &mut TableAccess,
) -> Result<(), AdminError> {
    let Some(mut source) = SourceFilter::new(view, &access.target.path)? else {
        return Ok(());
    };
    // A path can't spell every name, and a location finds the shares of a table under any name.
    if let Target::Entry(Entry { row, .. }) = target
        && let Some(facts) = row.facts.as_ref().filter(|_| !source.has_location())
        && let Some(located) = SourceFilter::new(view, &facts.location)?
    {
        source = located;
    }
    let now = view.now(admin.gateway.clock().wall());
    let all = ActivityQuery::default();
    let mut n_hidden = 0;
    for share in view.shares(None, usize::MAX)? {
        let routes = readers::routes(view, &share, &mut source)?;
        tokio::task::yield_now().await;
        if routes.is_empty() {
            continue;
        }
        let resource = Resource::NamedShare(share.name.clone());
        if caller.allows_also(Action::DeltaSharingGetActivity, &resource).await? {
            readers::add_readers(view, now, share.id, routes, &all, &mut access.recipients)?;
        } else {
            n_hidden += 1;
        }
    }
    if n_hidden > 0 {
        let text = format!(
            "the recipients of {n_hidden} of its shares are left out: listing them needs {}",
            Action::DeltaSharingGetActivity
        );
        access.warnings.push(Warning::new(Advice::PartialResult, text));
    }
    Ok(())
}

/// Up to one more than [`READERS_MAX`].
fn grants_around(view: &ControlView, target: &Target) -> Result<Vec<TableGrantView>, AdminError> {
    let (warehouse, levels) = match target {
        Target::Entry(entry) => (&entry.warehouse, &entry.row.levels),
        Target::Namespace(namespace) => (&namespace.warehouse, &namespace.levels),
        Target::Unknown(_) => return Ok(Vec::new()),
    };
    let mut found = Vec::new();
    let mut add = |grantee: Grantee, grants: &[TableGrant]| -> Result<(), AdminError> {
        for grant in grants.iter().filter(|grant| grant.warehouse == *warehouse) {
            let is_around = !grant.namespace.is_empty() && levels.starts_with(&grant.namespace);
            if found.len() > READERS_MAX
                || matches!(target, Target::Entry(entry) if !is_around && grant.table_uuid != entry.row.uuid)
            {
                continue;
            }
            let shown = grant_view(view, &grantee, grant)?;
            if shown.target_kind != TargetKind::Dropped
                && (is_around || shown.target.namespace.starts_with(levels))
            {
                found.push(shown);
            }
        }
        Ok(())
    };
    for group in view.groups(None, usize::MAX)? {
        add(Grantee::Group(group.name), &group.table_grants)?;
    }
    in_batches(
        |after| view.users(after, BATCH),
        |user| &user.name,
        |user| add(Grantee::User(user.name), &user.table_grants),
    )?;
    Ok(found)
}

/// Up to one more than [`READERS_MAX`].
fn identities(
    simulation: &mut Simulation<'_>,
    view: &ControlView,
    table: &Examined,
) -> Result<Vec<IdentityAccess>, AdminError> {
    let mut found = Vec::new();
    each_identity(view, &mut |identity| {
        if found.len() > READERS_MAX {
            return Ok(());
        }
        let who = simulation.simulate(&identity.requester)?;
        let read = simulation.reading(&who, table)?;
        let write = simulation.writing(&who, table)?;
        let mut rules = Vec::from_iter(&read.allowed_by);
        rules.extend(write.allowed_by.iter().filter(|rule| !read.allowed_by.contains(rule)));
        if (read.extent, write.extent) == (Extent::None, Extent::None)
            || identity.is_redundant_without_rules()
                && rules.iter().all(|rule| **rule == Rule::BucketPolicy)
        {
            return Ok(());
        }
        let limits = read.limits.iter().chain(&write.limits);
        found.push(IdentityAccess {
            identity_kind: identity.kind,
            name: identity.name,
            detail: identity.detail,
            read: extent(read.extent),
            write: extent(write.extent),
            through_catalog: simulation.can_load(&who, table)?,
            reasons: rules.into_iter().map(|rule| reason(view, rule)).collect::<Result<_, _>>()?,
            limits: limits.map(|limit| limit_text(view, limit)).collect::<Result<_, _>>()?,
            blocked: who.blocked.map(str::to_owned),
        });
        Ok(())
    })?;
    Ok(found)
}

fn extent(extent: Extent) -> AccessExtent {
    match extent {
        Extent::None => AccessExtent::None,
        Extent::Limited => AccessExtent::Limited,
        Extent::Full => AccessExtent::Full,
    }
}

/// Somebody who may have access of their own.
pub(super) struct Identity {
    kind: IdentityKind,
    name: String,
    detail: Option<String>,
    pub(super) requester: Requester,
}

impl Identity {
    fn new(kind: IdentityKind, name: &str, requester: Requester) -> Self {
        Self { kind, name: name.to_owned(), detail: None, requester }
    }

    /// Whether other rows already tell what it gets from a bucket's policy alone.
    fn is_redundant_without_rules(&self) -> bool {
        match &self.requester {
            Requester::Token(provider, names) => {
                provider.role_policies.is_empty() && !names.is_empty()
            }
            _ => false,
        }
    }

    pub(super) fn label(&self) -> String {
        let kind = match self.kind {
            IdentityKind::Group => "members of group ",
            IdentityKind::AccessKey => "access key ",
            IdentityKind::IdentityProvider => "identity provider ",
            IdentityKind::User => "user ",
            _ => "",
        };
        let detail = self.detail.as_ref().map(|detail| format!(" ({detail})"));
        format!("{kind}{}{}", self.name, detail.unwrap_or_default())
    }
}

/// Visits every identity that can sign a request, and the anonymous one. A user stands for their keys without a policy.
pub(super) fn each_identity(
    view: &ControlView,
    visit: &mut dyn FnMut(Identity) -> Result<(), AdminError>,
) -> Result<(), AdminError> {
    visit(Identity::new(IdentityKind::Root, AccessKey::ROOT, Requester::Root))?;
    visit(Identity::new(IdentityKind::Anonymous, "anonymous", Requester::Anonymous))?;
    for provider in view.identity_providers()? {
        for (detail, names) in tokens_of(view, &provider)? {
            let requester = Requester::Token(Box::new(provider.clone()), names);
            let identity = Identity::new(IdentityKind::IdentityProvider, &provider.name, requester);
            visit(Identity { detail: Some(detail), ..identity })?;
        }
    }
    // A directory's users are stored only once they have signed in.
    for group in view.ldap_groups()?.into_iter().filter(|group| group.has_permissions()) {
        visit(Identity::new(
            IdentityKind::Group,
            &group.name,
            Requester::Member(group.name.clone()),
        ))?;
    }
    in_batches(
        |after| view.users(after, BATCH),
        |user| &user.name,
        |user| visit(Identity::new(IdentityKind::User, &user.name.clone(), Requester::User(user))),
    )?;
    in_batches(
        |after| view.access_keys(after, BATCH),
        |key| &key.id,
        |key| {
            let id = key.id.clone();
            let owner = key.user.clone().unwrap_or_default();
            if key.policy.is_none() && owner != AccessKey::ROOT {
                return Ok(());
            }
            Requester::of_key(view, key)?.map_or(Ok(()), |requester| {
                let identity = Identity::new(IdentityKind::AccessKey, &id, requester);
                visit(Identity { detail: Some(format!("of {owner}")), ..identity })
            })
        },
    )
}

/// The kinds of token of a provider, each with the policies that it gives.
fn tokens_of(
    view: &ControlView,
    provider: &IdentityProvider,
) -> Result<Vec<(String, Vec<String>)>, AdminError> {
    let mut tokens = vec![("every accepted token".to_owned(), provider.role_policies.clone())];
    if !provider.role_policies.is_empty() {
        return Ok(tokens);
    }
    let groups: BTreeSet<&String> =
        provider.group_policies.iter().map(|pair| &pair.group).collect();
    for group in groups {
        let pairs = provider.group_policies.iter().filter(|pair| pair.group == *group);
        let names = pairs.map(|pair| pair.policy.clone()).collect();
        tokens.push((format!("tokens with the group {group}"), names));
    }
    if provider.group_policies.is_empty() {
        let built_in = BUILT_IN_POLICIES.iter().map(|policy| policy.name.to_owned());
        let mut names: BTreeSet<String> = built_in.collect();
        in_batches(
            |after| view.policies(after, BATCH),
            |policy| &policy.name,
            |policy| {
                names.insert(policy.name);
                Ok(())
            },
        )?;
        let allowed = names.into_iter().filter(|name| provider.allows_policy(name));
        tokens.extend(allowed.map(|name| (format!("tokens that name {name}"), vec![name])));
    }
    Ok(tokens)
}

/// Visits all rows of a list that is read in the order of `name`.
fn in_batches<T>(
    read: impl Fn(Option<&str>) -> Result<Vec<T>, ReadError>,
    name: fn(&T) -> &String,
    mut visit: impl FnMut(T) -> Result<(), AdminError>,
) -> Result<(), AdminError> {
    let mut after: Option<String> = None;
    loop {
        let rows = read(after.as_deref())?;
        let Some(last) = rows.last() else {
            return Ok(());
        };
        after = Some(name(last).clone());
        rows.into_iter().try_for_each(&mut visit)?;
    }
}
