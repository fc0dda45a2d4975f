//! What an edit changes in the configuration of an object, in words for a later conflict.
//!
//! The words are stored, so they have no filter, property value or policy.

use super::compare::relaxes_rules;
use super::{Difference, Scope};
use crate::error::AdminError;
use crate::json::print_time;
use crate::recipients::access::granted_shares;
use crate::request::Origin;
use crate::shares::view::share_view;
use lakeport_admin_api::AccessObject;
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use lakeport_metadata::control::edits::{EDIT_BYTES_MAX, Edits, Object};
use lakeport_metadata::control::{ControlView, Share, TableGrant};
use lakeport_proto::control::{EditRow, command::Kind};
use lakeport_replication::Replication;
use lakeport_types::TimestampMs;
use prost::Message;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Fields whose values are not told. A reader of a recipient may not be allowed to see all its shares.
const UNTOLD: [&str; 11] = [
    "tableGrants",
    "rowFilter",
    "partitionFilter",
    "properties",
    "policy",
    "document",
    "binding",
    "grants",
    "limits",
    "jwks",
    "groupPolicies",
];
/// Longer names and values are cut, so that several changes fit into a record.
const TEXT_BYTES_MAX: usize = 200;
/// Kept free in a record for its last line, revision and time.
const RESERVED_BYTES: usize = 96;
/// The line in the record of an edit that has withdrawn access to a share, or from a recipient.
pub(crate) const NARROWED: &str = "access was narrowed";
/// Lines of one conflict.
const LINES_MAX: usize = 100;

/// The object that a command changes.
pub(crate) fn object_of(command: &Kind) -> Option<Object> {
    Some(match command {
        Kind::SetSetting(c) => Object::Setting(c.key.clone()),
        Kind::PutSealedSecret(c) => Object::Secret(c.name.clone()),
        _ => match Scope::of(command)? {
            Scope::Share(id) | Scope::WholeShare(id) => Object::Share(id),
            Scope::Recipient(id) => Object::Recipient(id),
            Scope::Token(id) => Object::Token(id),
            Scope::User(name) => Object::User(name),
            Scope::Group(name) => Object::Group(name),
            Scope::AccessKey(id) => Object::AccessKey(id),
            Scope::Policy(name) => Object::Policy(name),
            Scope::IdentityProvider(name) => Object::IdentityProvider(name),
            Scope::BucketPolicy(name, _) => Object::BucketAccess(name),
        },
    })
}

/// What an object is called, and the permission to read it.
pub(crate) struct Subject {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) read: Action,
    pub(crate) resource: Resource,
}

impl Subject {
    /// Returns `None` for an ID that does not exist.
    pub(crate) fn of(view: &ControlView, object: &Object) -> Result<Option<Self>, AdminError> {
        let of =
            |kind, name: &str, read, resource| Self { kind, name: name.to_owned(), read, resource };
        let of_server = |kind, name: &str, read| Some(of(kind, name, read, Resource::Server));
        Ok(match object {
            Object::Share(id) => view.share_by_id(*id)?.map(|Share { name, .. }| {
                of("share", &name, Action::DeltaSharingGetShare, Resource::NamedShare(name.clone()))
            }),
            Object::Recipient(id) => view.recipient(*id)?.and_then(|one| one.name).map(|name| {
                of(
                    "recipient",
                    &name,
                    Action::DeltaSharingGetRecipient,
                    Resource::NamedRecipient(name.clone()),
                )
            }),
            Object::Token(id) => {
                let Some(token) = view.token(*id)? else {
                    return Ok(None);
                };
                let holder = token.share.map_or(Object::Recipient(token.recipient), Object::Share);
                Self::of(view, &holder)?.map(|holder| {
                    of("token", &id.to_string(), Action::DeltaSharingListTokens, holder.resource)
                })
            }
            Object::User(name) => of_server("user", name, Action::GetUser),
            Object::Group(name) => of_server("group", name, Action::GetGroup),
            Object::AccessKey(id) => of_server("access key", id, Action::ListAccessKeys),
            Object::Policy(name) => of_server("policy", name, Action::GetPolicy),
            Object::IdentityProvider(name) => {
                of_server("identity provider", name, Action::ConfigGet)
            }
            Object::Setting(name) => of_server("setting", name, Action::ConfigGet),
            Object::Secret(name) => of_server(
                "configuration",
                name.split_once('.').map_or(name.as_str(), |(_, name)| name),
                Action::ConfigGet,
            ),
            Object::BucketAccess(name) => Some(of(
                "policy of bucket",
                name,
                Action::GetBucketPolicy,
                Resource::Bucket(name.clone()),
            )),
        })
    }

    pub(crate) fn quoted(&self) -> String {
        format!("{} '{}'", self.kind, self.name)
    }

    pub(crate) async fn is_readable(&self, caller: &Caller) -> Result<bool, AdminError> {
        Ok(caller.allows_also(self.read, &self.resource).await?)
    }
}

/// The record of a command. Only discovery and publications leave one without changes.
pub(crate) fn record(
    view: &ControlView,
    command: &Kind,
    object: &Object,
    origin: Origin,
    editor: &str,
    now: TimestampMs,
) -> Result<EditRow, AdminError> {
    let mut row = EditRow {
        key: object.key().into(),
        previous_revision: view.revision_of(object)?,
        edited_by: cut(editor),
        ..EditRow::default()
    };
    if origin == Origin::Discovery {
        return Ok(row);
    }
    let view = &view.limited_to(command);
    let after =
        view.preview(command, now).map_err(|error| AdminError::internal(error.to_string()))?;
    let after = after.ok_or_else(|| AdminError::stale("the object"))?;
    let mut lines = match configuration(view, object)? {
        Value::Null => vec!["it was created".to_owned()],
        old => differences(&old, &configuration(&after, object)?),
    };
    if lines.is_empty() && !matches!(command, Kind::UpdateShare(update) if update.publish.is_some())
    {
        lines.push("it was saved again".to_owned());
    }
    if !lines.is_empty() {
        row.changes = relaxed(view, &after, command)?;
        row.changes.extend(is_narrowing(view, &after, command)?.then(|| NARROWED.to_owned()));
    }
    for (n_told, line) in lines.iter().enumerate() {
        if row.encoded_len() + line.len() + RESERVED_BYTES > EDIT_BYTES_MAX {
            row.changes.push(format!("{} more changes", lines.len() - n_told));
            break;
        }
        row.changes.push(line.clone());
    }
    Ok(row)
}

/// The lines from which a restore learns since when a share has had its rules.
fn relaxed(
    before: &ControlView,
    after: &ControlView,
    command: &Kind,
) -> Result<Vec<String>, AdminError> {
    let Some(scope @ (Scope::Share(_) | Scope::Recipient(_))) = Scope::of(command) else {
        return Ok(Vec::new());
    };
    let mut lines = Vec::new();
    for change in
        Difference::between(before, after, &scope)?.changes.into_iter().filter(relaxes_rules)
    {
        lines.push(format!("{}{}", Replication::WIDENED, change.name));
        let is_part = matches!(change.object, AccessObject::Table | AccessObject::Source);
        if !is_part || lines.concat().len() > EDIT_BYTES_MAX / 4 {
            return Ok(vec![Replication::WIDENED.to_owned()]);
        }
    }
    Ok(lines)
}

/// Whether undoing a change of a share or recipient would widen access. A suspension does not count, since `apply` keeps it.
fn is_narrowing(
    before: &ControlView,
    after: &ControlView,
    command: &Kind,
) -> Result<bool, AdminError> {
    let Some(scope @ (Scope::Share(_) | Scope::Recipient(_))) = Scope::of(command) else {
        return Ok(false);
    };
    let undone = Difference::between(after, before, &scope)?.widens();
    Ok(undone.iter().any(|line| !line.ends_with(super::compare::RESUMED)))
}

/// The latest changes, oldest first.
pub(crate) fn explain(object: &Object, edits: &Edits) -> Vec<String> {
    let lines = edits.recorded.iter().flat_map(|edit| {
        let editor = if edit.edited_by.is_empty() { "somebody" } else { &edit.edited_by };
        let time = print_time(TimestampMs(edit.edited_ms));
        let changes = edit
            .changes
            .iter()
            .filter(|line| !line.starts_with(Replication::WIDENED) && *line != NARROWED);
        changes.rev().map(move |change| format!("{editor} at {time}: {change}"))
    });
    let mut lines: Vec<String> = lines.take(LINES_MAX).collect();
    if !edits.is_complete {
        lines.push(String::from(match object {
            Object::Secret(_) => "its address, credentials or options were replaced",
            Object::BucketAccess(_) => "the policy or the public access block was replaced",
            _ => "not all changes since that revision are on record here; see the audit log",
        }));
    }
    lines.reverse();
    lines
}

/// What administrators have set; null if the object does not exist.
pub(crate) fn configuration(view: &ControlView, object: &Object) -> Result<Value, AdminError> {
    let found = match object {
        Object::Share(id) => view.share_by_id(*id)?.map(|share| of_share(view, &share)).transpose()?,
        Object::Recipient(id) => {
            let grants: Vec<_> = granted_shares(view, *id)?.into_iter().map(|share| share.name).collect();
            view.recipient(*id)?.map(|r| json!({
                "description": r.description, "suspended": r.is_suspended, "grants": grants,
                "allowedAddresses": r.allowed_addresses, "endpoint": r.endpoint,
                "properties": r.properties, "limits": format!("{:?}", r.limits),
            }))
        }
        Object::Token(id) => view.token(*id)?.map(|t| json!({ "description": t.description, "limits": format!("{:?}", t.limits) })),
        Object::User(name) => view.user(name)?.map(|u| json!({
                "description": u.description, "enabled": u.enabled, "policies": u.policies,
                "groups": u.groups, "tableGrants": grant_digest(&u.table_grants),
            })),
        Object::Group(name) => view.group(name)?.map(|g| json!({ "description": g.description, "enabled": g.enabled, "policies": g.policies, "tableGrants": grant_digest(&g.table_grants) })),
        Object::AccessKey(id) => view.access_key(id)?.map(|k| json!({
                "description": k.description, "enabled": k.enabled, "policy": k.policy,
                "expiresAt": k.expires.map(print_time),
            })),
        Object::Policy(name) => view.policy(name)?.map(|p| json!({ "document": p.document })),
        Object::IdentityProvider(name) => view.identity_provider(name)?.map(|p| json!({
                "description": p.description, "enabled": p.enabled, "configUrl": p.config_url,
                "issuer": p.issuer, "audiences": p.audiences, "policyClaim": p.policy_claim,
                "allowedPolicies": p.allowed_policies, "rolePolicies": p.role_policies,
                "subjects": p.subjects, "groupPolicies": format!("{:?}", p.group_policies),
                "jwks": p.jwks, "groupPaths": p.group_paths,
            })),
        Object::Setting(name) => Some(json!({ "value": view.setting_value(name)? })),
        Object::BucketAccess(name) => view.bucket_access(name)?.map(|row| json!({ "policy": row.policy })),
        Object::Secret(name) => view.sealed_secret(name)?.map(|row| json!({ "document": row.revision })),
    };
    Ok(found.unwrap_or_default())
}

/// Differs whenever the grants do, since each has the revision that made it.
fn grant_digest(grants: &[TableGrant]) -> Vec<u64> {
    grants.iter().map(|grant| grant.revision).collect()
}

fn of_share(view: &ControlView, share: &Share) -> Result<Value, AdminError> {
    let mut shown = share_view(view, share)?;
    let schemas = std::mem::take(&mut shown.schemas);
    shown.single_valued_properties.clear();
    let mut all =
        without(json!(shown), &["revision", "updatedAt", "noticeSetAt", "requiredProperties"]);
    for schema in schemas {
        let name = schema.name;
        all[format!("schema {name}")] =
            json!({ "description": schema.description, "source": schema.source });
        for table in schema.tables {
            all[format!("table {name}.{}", table.name)] = without(
                json!(table),
                &["id", "closed", "removed", "ownOptions", "declaredOptions"],
            );
        }
        for volume in schema.volumes {
            all[format!("volume {name}.{}", volume.name)] = without(json!(volume), &["id"]);
        }
    }
    Ok(all)
}

pub(crate) fn without(mut object: Value, fields: &[&str]) -> Value {
    if let Some(object) = object.as_object_mut() {
        object.retain(|field, _| !fields.contains(&field.as_str()));
    }
    object
}

/// A line for each field that differs between two JSON objects.
pub(crate) fn differences(old: &Value, new: &Value) -> Vec<String> {
    let fields = [old, new].into_iter().filter_map(Value::as_object).flat_map(|all| all.keys());
    let mut lines = Vec::new();
    for field in fields.collect::<BTreeSet<_>>() {
        let old = &old[field];
        let new = &new[field];
        if old == new {
            continue;
        }
        let is_nested = old.is_object() || new.is_object();
        let is_untold = UNTOLD.contains(&field.as_str());
        // Only the parts of a share have a space in their names.
        let is_whole = is_untold || (is_nested && field.contains(' '));
        if is_whole && (old.is_null() || new.is_null()) {
            lines.push(format!("{field} {}", if old.is_null() { "added" } else { "removed" }));
        } else if is_untold {
            lines.push(format!("{field} changed"));
        } else if field == "options" && is_nested {
            lines.extend(differences(old, new));
        } else if is_nested {
            lines.extend(differences(old, new).iter().map(|line| format!("{field}: {line}")));
        } else {
            lines.push(format!("{field}: {} -> {}", cut(&text_of(old)), cut(&text_of(new))));
        }
    }
    lines
}

pub(crate) fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() => text.clone(),
        Value::Array(items) if !items.is_empty() => {
            items.iter().map(text_of).collect::<Vec<_>>().join(", ")
        }
        Value::Null | Value::String(_) | Value::Array(_) => "(not set)".to_owned(),
        other => other.to_string(),
    }
}

fn cut(text: &str) -> String {
    if text.len() > TEXT_BYTES_MAX {
        format!("{}...", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)])
    } else {
        text.to_owned()
    }
}
