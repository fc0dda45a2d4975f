//! Grants and the reasons for access, as responses show them.

use super::target::{Entry, Namespace, Target, Unknown};
use crate::error::AdminError;
use crate::json::print_time;
use lakeport_admin_api::{
    AccessReason, GrantLevel, IdentityKind, ReasonKind, TableGrantView, TargetKind,
};
use lakeport_gateway::{Limit, Rule};
use lakeport_metadata::control::{ControlView, Granted, Grantee, TableGrant};
use lakeport_types::TimestampMs;
use uuid::Uuid;

pub(crate) fn level(write: bool) -> GrantLevel {
    if write { GrantLevel::Write } else { GrantLevel::Read }
}

pub(super) fn identity(grantee: &Grantee) -> (IdentityKind, String) {
    match grantee {
        Grantee::User(name) => (IdentityKind::User, name.clone()),
        Grantee::Group(name) => (IdentityKind::Group, name.clone()),
    }
}

pub(crate) fn grant_view(
    view: &ControlView,
    grantee: &Grantee,
    grant: &TableGrant,
) -> Result<TableGrantView, AdminError> {
    let warehouse = grant.warehouse.clone();
    let target = match view.granted(grant)? {
        Some(Granted::Table(row)) => Target::Entry(Entry { warehouse, row }),
        Some(Granted::Namespace(row)) => {
            Target::Namespace(Namespace { warehouse, levels: row.levels })
        }
        None => Target::Unknown(Unknown {
            bucket: warehouse,
            folder: None,
            names: grant.namespace.clone(),
            uuid: Uuid::from_slice(&grant.table_uuid).ok(),
        }),
    };
    let (target, target_kind) = target.to_api();
    let (grantee_kind, grantee) = identity(grantee);
    Ok(TableGrantView {
        grantee_kind,
        grantee,
        target,
        target_kind,
        access: level(grant.write),
        granted_by: grant.granted_by.clone(),
        granted_at: print_time(TimestampMs(grant.granted_ms)),
    })
}

/// The grants of several grantees, each one's ordered by path.
pub(crate) fn grant_views(
    view: &ControlView,
    held: &[(Grantee, Vec<TableGrant>)],
) -> Result<Vec<TableGrantView>, AdminError> {
    let mut all = Vec::new();
    for (grantee, grants) in held {
        let first = all.len();
        for grant in grants {
            all.push(grant_view(view, grantee, grant)?);
        }
        all[first..].sort_by(|a, b| a.target.path.cmp(&b.target.path));
    }
    Ok(all)
}

/// Such as `table lake/sales/orders`.
pub(crate) fn target_text(grant: &TableGrantView) -> String {
    let kind = match grant.target_kind {
        TargetKind::Dropped if grant.target.id.is_some() => "the dropped table",
        TargetKind::Dropped => "the dropped namespace",
        TargetKind::Namespace => "namespace",
        _ => "table",
    };
    format!("{kind} {}", grant.target.path)
}

pub(crate) fn reason(view: &ControlView, rule: &Rule) -> Result<AccessReason, AdminError> {
    let plain =
        |kind, text: &str| AccessReason { kind, text: text.to_owned(), ..AccessReason::default() };
    let mut reason = match rule {
        Rule::Root => plain(ReasonKind::Root, "the root's permissions"),
        Rule::BucketPolicy => plain(ReasonKind::BucketPolicy, "the bucket's policy"),
        Rule::KeyPolicy => plain(ReasonKind::KeyPolicy, "the key's policy"),
        Rule::Policy { name, group } => AccessReason {
            policy: Some(name.clone()),
            group: group.clone(),
            ..plain(ReasonKind::Policy, &format!("policy {name}"))
        },
        Rule::Grant(grantee, grant) => {
            let grant = grant_view(view, grantee, grant)?;
            let text = format!("{} grant on {}", grant.access, target_text(&grant));
            AccessReason {
                group: matches!(grantee, Grantee::Group(_)).then(|| grant.grantee.clone()),
                grant: Some(grant),
                ..plain(ReasonKind::Grant, &text)
            }
        }
    };
    if let Some(group) = &reason.group {
        reason.text = format!("{} of group {group}", reason.text);
    }
    Ok(reason)
}

pub(crate) fn rules_text<'a>(
    view: &ControlView,
    rules: impl IntoIterator<Item = &'a Rule>,
) -> Result<String, AdminError> {
    let texts = rules.into_iter().map(|rule| Ok(reason(view, rule)?.text));
    Ok(texts.collect::<Result<Vec<_>, AdminError>>()?.join(", "))
}

pub(super) fn limit_text(view: &ControlView, limit: &Limit) -> Result<String, AdminError> {
    Ok(match &limit.rule {
        Some(rule) => format!("{} ({})", limit.text, reason(view, rule)?.text),
        None => limit.text.clone(),
    })
}
