//! `lakeport table grant|revoke|access`.

use crate::admin::audit::activity::{READER_HEADINGS, reader_cells};
use crate::output::{escaped, table};
use crate::table_path::{SCHEME, with_alias};
use crate::{ClientError, Context};
use clap::{Args, ValueEnum};
use lakeport_admin_api::{
    self as api, AccessExtent, GrantLevel, IdentityAccess, IdentityKind, TableAccess,
    TableGrantChange, TableGrantResult, TableGrantView, TableTarget, TargetKind,
};

const FORM: &str = "ALIAS/WAREHOUSE/NAMESPACE[/TABLE] or s3://BUCKET/PATH";

#[derive(Clone, Copy, ValueEnum)]
enum Level {
    Read,
    Write,
}

impl From<Level> for GrantLevel {
    fn from(level: Level) -> Self {
        match level {
            Level::Read => Self::Read,
            Level::Write => Self::Write,
        }
    }
}

#[derive(Args)]
struct Grantee {
    /// The table, or a namespace with all that it has and gets
    #[arg(value_name = "ALIAS/WAREHOUSE/NAMESPACE[/TABLE]")]
    target: String,
    /// Its name; user:NAME or group:NAME if both exist; ldap:USERNAME or ldap:DN for a directory's
    #[arg(value_name = "USER|GROUP")]
    name: String,
}

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport table grant here/lake/tpch/orders alice read
  lakeport table grant here/lake/tpch analysts write --dry-run",
    after_help = "A grant on a table follows it when it is renamed. A Deny in a policy wins over a grant."
)]
pub(crate) struct GrantArgs {
    #[command(flatten)]
    grantee: Grantee,
    /// What to allow; write includes read. It replaces the level of an existing grant
    #[arg(value_enum, ignore_case = true)]
    access: Level,
}

#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table revoke here/lake/tpch/orders alice
  lakeport table revoke here/lake/tpch analysts write")]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    grantee: Grantee,
    /// With write, the grant stays and allows only reading (default: remove it)
    #[arg(value_enum, ignore_case = true)]
    access: Option<Level>,
}

#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table access here/lake/tpch/orders
  lakeport table access s3://analytics/sales
  lakeport table access here/lake/tpch")]
pub(crate) struct AccessArgs {
    /// A table or view by its name, a table by its location, or a namespace for its grants
    #[arg(value_name = "ALIAS/WAREHOUSE/NAMESPACE[/TABLE]")]
    target: String,
}

/// The alias, and the rest for the server to look up.
fn parse_target(word: &str) -> Result<(String, TableTarget), ClientError> {
    let whole = with_alias(word)?;
    let Some((alias, rest)) = whole.split_once('/').filter(|(_, rest)| !rest.is_empty()) else {
        return Err(ClientError::wrong_form(format!("'{word}' names no table or namespace"), FORM));
    };
    let path = if word.starts_with(SCHEME) { word } else { rest }.to_owned();
    Ok((alias.to_owned(), TableTarget { path, ..TableTarget::default() }))
}

pub(crate) async fn grant(args: GrantArgs, context: &Context) -> Result<(), ClientError> {
    let done = change(&api::GRANT_TABLE, args.grantee, Some(args.access), context).await?;
    report("TableGranted", &done, context)
}

pub(crate) async fn revoke(args: RevokeArgs, context: &Context) -> Result<(), ClientError> {
    let done = change(&api::REVOKE_TABLE, args.grantee, args.access, context).await?;
    report("TableRevoked", &done, context)
}

async fn change(
    route: &api::Route<TableGrantChange, TableGrantResult, 0>,
    grantee: Grantee,
    level: Option<Level>,
    context: &Context,
) -> Result<TableGrantResult, ClientError> {
    let (alias, target) = parse_target(&grantee.target)?;
    let change = TableGrantChange { target, grantee: grantee.name, access: level.map(Into::into) };
    context.api(&alias)?.call(route, [], &change).await
}

fn report(kind: &str, done: &TableGrantResult, context: &Context) -> Result<(), ClientError> {
    let who = if done.grantee_kind == IdentityKind::Group { "Group" } else { "User" };
    let on = target_text(&done.target, &done.target_kind);
    let what = match (&done.previous_access, &done.access) {
        (None, None) => format!("has no grant on {on}, so nothing was changed"),
        (Some(was), None) => format!("no longer has the {was} grant on {on}"),
        (None, Some(now)) => format!("now has a {now} grant on {on}"),
        (Some(was), Some(now)) if was == now => format!("already has a {now} grant on {on}"),
        (Some(was), Some(now)) => format!("now has a {now} grant on {on}, instead of {was}"),
    };
    context.out.done(kind, done, &format!("{who} '{}' {what}.", done.grantee))?;
    done.warnings.iter().for_each(|warning| context.out.warning(warning));
    Ok(())
}

fn target_text(target: &TableTarget, kind: &TargetKind) -> String {
    let kind = match kind {
        TargetKind::Dropped if target.id.is_some() => "dropped table",
        TargetKind::Dropped => "dropped namespace",
        TargetKind::Namespace => "namespace",
        TargetKind::View => "view",
        _ => "table",
    };
    format!("{kind} {}", escaped(&target.path, &[]))
}

/// The line `Grants:` of a user or group, with a line below it for each. `own` is the kind of that holder.
pub(crate) fn grants_text(grants: &[TableGrantView], own: &IdentityKind) -> String {
    let lines = grants.iter().map(|grant| {
        let on = target_text(&grant.target, &grant.target_kind);
        let through = (grant.grantee_kind != *own).then(|| format!(" (group {})", grant.grantee));
        format!("\n  {} on {on}{}", grant.access, through.unwrap_or_default())
    });
    format!("Grants:{}", String::from_iter(lines))
}

pub(crate) async fn access(args: AccessArgs, context: &Context) -> Result<(), ClientError> {
    let (alias, target) = parse_target(&args.target)?;
    let found = context.api(&alias)?.call(&api::GET_TABLE_ACCESS, [], &target).await?;
    context.out.result("TableAccess", &found, || access_text(&found))?;
    found.warnings.iter().for_each(|warning| context.out.warning(warning));
    Ok(())
}

fn access_text(found: &TableAccess) -> String {
    let on = target_text(&found.target, &found.target_kind);
    let is_namespace = found.target_kind == TargetKind::Namespace;
    let mut sections = Vec::new();
    if !is_namespace {
        let is_named = found.target.table.is_some();
        let rows = found.identities.iter().map(|one| identity_cells(one, is_named));
        sections
            .push(format!("Access to {on}:\n{}", table(&["WHO", "READ", "WRITE", "WHY"], rows)));
        sections.push(if found.recipients.is_empty() {
            "Recipients: none".to_owned()
        } else {
            let rows = found.recipients.iter().map(reader_cells);
            format!("Recipients:\n{}", table(&READER_HEADINGS, rows))
        });
    }
    let rows = found.grants.iter().map(|grant| {
        vec![
            format!("{} {}", grant.grantee_kind, grant.grantee),
            grant.access.to_string(),
            target_text(&grant.target, &grant.target_kind),
            grant.granted_by.clone(),
            crate::local_time::local(&grant.granted_at),
        ]
    });
    sections.push(if found.grants.is_empty() {
        "Grants: none".to_owned()
    } else {
        format!("Grants:\n{}", table(&["TO", "ACCESS", "ON", "BY", "SINCE"], rows))
    });
    if is_namespace {
        sections
            .push("Policies give access too. Name a table to see everybody who has it.".to_owned());
    }
    sections.join("\n\n")
}

/// `is_named` says whether the table is in the catalog.
fn identity_cells(identity: &IdentityAccess, is_named: bool) -> Vec<String> {
    let mut who = match &identity.identity_kind {
        IdentityKind::Root | IdentityKind::Anonymous => identity.name.clone(),
        IdentityKind::Group => format!("members of {}", identity.name),
        IdentityKind::AccessKey => format!("key {}", identity.name),
        IdentityKind::IdentityProvider => format!("provider {}", identity.name),
        kind => format!("{kind} {}", identity.name),
    };
    who.extend(identity.detail.as_ref().map(|detail| format!(" ({detail})")));
    let cell = |extent: &AccessExtent| match (extent, &identity.blocked) {
        (AccessExtent::None, _) => "no".to_owned(),
        (_, Some(_)) => "not now".to_owned(),
        (AccessExtent::Full, None) => "yes".to_owned(),
        (other, None) => other.to_string(),
    };
    let reasons = Vec::from_iter(identity.reasons.iter().map(|reason| reason.text.as_str()));
    let mut why = vec![reasons.join(", ")];
    why.extend(identity.blocked.clone());
    why.extend(
        (is_named && !identity.through_catalog).then(|| "only as files, over S3".to_owned()),
    );
    why.extend(identity.limits.iter().cloned());
    let why = Vec::from_iter(why.iter().map(|line| escaped(line, &[])));
    vec![who, cell(&identity.read), cell(&identity.write), why.join("\n")]
}
