//! The one comparison of access before and after, and the words for what it widens.
//!
//! What can't be shown to give the same or less, such as an unrelated filter, counts as wider.

use super::describe::{Description, Item};
use super::edits::differences;
use lakeport_admin_api::{Access, AccessChange, AccessObject as Object};
use lakeport_iam::Network;
use serde_json::json;
use std::net::IpAddr;

/// The objects that differ: first those that exist afterwards.
pub(super) fn compare(mut old: Description, new: Description) -> Vec<AccessChange> {
    let share = new.share.map(|(_, name)| name).unwrap_or_default();
    let mut changes = Vec::new();
    // A frozen branch has its own version numbers, so the same number may now have other rows.
    let thaws = old.is_frozen && !new.is_frozen;
    for (key, item) in new.items {
        let before = old.items.remove(&key);
        if before
            .as_ref()
            .is_some_and(|before| before.access == item.access && before.id == item.id)
            && !(thaws && item.access.published_version.is_some())
        {
            continue;
        }
        let before = before.map(|before| before.access);
        let mut compared = before.clone();
        if let Some(compared) = compared.as_mut().filter(|_| new.is_frozen) {
            compared.publish.clone_from(&item.access.publish);
        }
        let mut widens = widenings(&share, compared.as_ref(), &item);
        if let (Some(was), Some(version)) =
            (compared.map(|old| old.published_version), item.access.published_version)
            && was.is_none_or(|was| thaws && was == version)
            && old.is_held_back
            && !new.is_frozen
        {
            widens.push(format!("{share}.{}: now publishes version {version}", item.name));
        }
        changes.push(AccessChange {
            widens,
            object: item.object,
            name: item.name,
            id: item.id,
            before,
            after: Some(item.access),
        });
    }
    changes.extend(old.items.into_values().map(|item| AccessChange {
        object: item.object,
        name: item.name,
        id: item.id,
        before: Some(item.access),
        ..AccessChange::default()
    }));
    changes
}

fn widenings(share: &str, old: Option<&Access>, item: &Item) -> Vec<String> {
    let name = &item.name;
    let new = &item.access;
    let holder = match &new.recipient {
        Some(recipient) => format!("recipient {recipient}"),
        None => format!("share {share}"),
    };
    let (subject, lines) = match (&item.object, old) {
        (Object::Table | Object::Source | Object::Volume, _) => {
            let lines = match old {
                Some(old) if has_same_source(old, new) && (new.closed || !old.closed) => {
                    wider_terms(old, new)
                }
                _ => vec![newly_shared(&item.object, new)],
            };
            (format!("{share}.{name}"), lines)
        }
        (Object::Recipient, Some(old)) => (format!("recipient {name}"), wider_recipient(old, new)),
        (Object::Share, Some(old)) => (holder, wider_terms(old, new)),
        (Object::Grant, None) => (holder, vec![format!("can now read share {name}")]),
        (Object::TableGrant, _) => return wider_grant(name, old, new),
        (Object::Token, _) => {
            let end = new.expires_at.as_ref();
            let until = end
                .map_or_else(|| "never expires".to_owned(), |end| format!("is valid until {end}"));
            let line = match old.map(|old| old.expires_at.as_ref()) {
                None => format!("has the new token {name}, which {until}"),
                Some(Some(was)) if end.is_none_or(|end| end > was) => {
                    format!("token {name} {until}, instead of ending at {was}")
                }
                Some(_) => return Vec::new(),
            };
            (holder, vec![line])
        }
        _ => return Vec::new(),
    };
    let about = |line: String| format!("{subject}: {line}");
    lines.into_iter().map(about).collect()
}

fn wider_grant(path: &str, old: Option<&Access>, new: &Access) -> Vec<String> {
    let Some(grant) = new.table_grant.as_ref().filter(|_| !new.closed) else {
        return Vec::new();
    };
    let held = old.filter(|old| !old.closed).and_then(|old| old.table_grant.as_ref());
    let holder = match (&grant.user, &grant.group) {
        (Some(user), _) => format!("user {user}"),
        (None, group) => format!("group {}", group.as_deref().unwrap_or_default()),
    };
    let verbs = if grant.write { "read and write" } else { "read" };
    let is_wider = held.map(|held| held.write) < Some(grant.write);
    Vec::from_iter(is_wider.then(|| format!("{holder}: can now {verbs} {path}")))
}

/// Whether a change would have given recipients more of a table's earlier rows. History and publications don't count,
/// because they name the versions that they give.
pub(super) fn relaxes_rules(change: &AccessChange) -> bool {
    match (&change.object, &change.before, &change.after) {
        (Object::Recipient, Some(old), Some(new)) => old.properties != new.properties,
        (Object::Table | Object::Source, Some(old), Some(new)) if has_same_source(old, new) => {
            let Access { history, start_version, published_version, by_name, .. } = *new;
            let mut old =
                Access { history, start_version, published_version, by_name, ..old.clone() };
            old.unrecorded.numbering = None;
            !wider_terms(&old, new).is_empty()
        }
        (Object::Table | Object::Source | Object::Share, ..) => !change.widens.is_empty(),
        _ => false,
    }
}

/// The changes of single fields that it would widen access to undo.
pub(super) fn narrowings(object: &Object, old: &Access, new: &Access) -> Vec<String> {
    let was = json!(old);
    let now = json!(new);
    let fields =
        [&was, &now].into_iter().filter_map(|all| all.as_object()).flat_map(|all| all.keys());
    let mut lines = Vec::new();
    for field in fields.collect::<std::collections::BTreeSet<_>>() {
        if was[field] == now[field] || ["binding", "publishedVersion"].contains(&field.as_str()) {
            continue;
        }
        let mut undone = super::edits::without(now.clone(), &[field]);
        if let Some(value) = was.get(field) {
            undone[field] = value.clone();
        }
        let mut access: Access = serde_json::from_value(undone.clone()).unwrap_or_default();
        access.unrecorded.texts =
            old.unrecorded.texts.clone().into_iter().chain(new.unrecorded.texts.clone()).collect();
        let item = Item { object: object.clone(), name: String::new(), id: None, access };
        if !widenings("", Some(new), &item).is_empty() {
            lines.extend(differences(&undone, &now));
        }
    }
    lines
}

/// An Iceberg table stays the same when it is renamed.
fn has_same_source(old: &Access, new: &Access) -> bool {
    let buckets = old.bucket_id.zip(new.bucket_id);
    buckets.is_none_or(|(old, new)| old == new)
        && match (&old.source_id, &new.source_id) {
            (Some(old), Some(new)) => old == new,
            _ => old.source == new.source,
        }
}

fn newly_shared(object: &Object, new: &Access) -> String {
    let source = new.source.as_deref().unwrap_or_default();
    let what = match object {
        Object::Volume => return format!("now shares every object in {source}"),
        Object::Source if new.exclude.is_empty() => {
            format!("every present and future table of {source}")
        }
        Object::Source => {
            format!("every present and future table of {source} except {}", new.exclude.join(", "))
        }
        _ => source.to_owned(),
    };
    let mut terms = vec![
        if new.columns.is_empty() {
            "all columns".to_owned()
        } else {
            format!("columns {}", new.columns.join(", "))
        },
        if new.restrictions().filters.withholds_rows() {
            "filtered rows".to_owned()
        } else {
            "all rows".to_owned()
        },
    ];
    terms.extend(new.excluded_columns.iter().map(|column| format!("{column} excluded")));
    terms.extend(new.masks.keys().map(|column| format!("{column} masked")));
    if new.history == Some(true) {
        terms.push(format!("history from version {}", new.start_version.unwrap_or(0)));
    }
    terms.extend(new.directory_access.then(|| "directory access".to_owned()));
    terms.extend(new.by_name.then(|| "later tables of that name".to_owned()));
    terms.extend(new.allowed_locations.iter().map(|folder| format!("files in {folder}")));
    format!("now shares {what} ({})", terms.join("; "))
}

/// How the options of a share, a table or a source give more of the same data.
pub(super) fn wider_terms(old: &Access, new: &Access) -> Vec<String> {
    let widenings = new.restrictions().widenings(&old.restrictions());
    widenings.into_iter().map(|widening| widening.description).collect()
}

pub(super) const RESUMED: &str = "is no longer suspended";

fn wider_recipient(old: &Access, new: &Access) -> Vec<String> {
    let mut lines = Vec::new();
    if old.enabled == Some(false) && new.enabled == Some(true) {
        lines.push(RESUMED.to_owned());
    }
    let changed =
        new.properties.iter().filter(|(name, digest)| old.properties.get(*name) != Some(digest));
    lines.extend(changed.map(|(name, _)| {
        format!("property {name} has a new value, so filters may pass other rows")
    }));
    let old = &old.allowed_addresses;
    let new = &new.allowed_addresses;
    let further = new.iter().filter(|range| !old.iter().any(|was| covers(was, range)));
    let further: Vec<&str> = further.map(String::as_str).collect();
    match (old.is_empty(), new.is_empty()) {
        (false, true) => {
            lines.push(format!("may now connect from any address, not only {}", old.join(", ")))
        }
        (false, false) if !further.is_empty() => {
            let keeps_all = old.iter().all(|was| new.iter().any(|range| covers(range, was)));
            let also = if keeps_all { "also " } else { "" };
            lines.push(format!("may now {also}connect from {}", further.join(", ")))
        }
        _ => {}
    }
    lines
}

/// Whether every address of the range `inner` is in `outer`.
fn covers(outer: &str, inner: &str) -> bool {
    // An address of the range, and the number of bits that vary in it.
    let parse = |range: &str| {
        let (address, prefix) = range.split_once('/').unzip();
        let address: IpAddr = address.unwrap_or(range).parse().ok()?;
        let bits: u32 = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Some(bits), |prefix| prefix.parse().ok())?;
        Some((address, bits.checked_sub(prefix)?))
    };
    let (Some(network), Some((_, n_outer)), Some((address, n_inner))) =
        (Network::parse(outer), parse(outer), parse(inner))
    else {
        return outer == inner;
    };
    n_inner <= n_outer && network.contains(address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn lines(object: &Object, old: &Value, new: &Value) -> Vec<String> {
        let access = |json: &Value| serde_json::from_value::<Access>(json.clone()).unwrap();
        let item =
            Item { object: object.clone(), name: "s.t".to_owned(), id: None, access: access(new) };
        widenings("sales", Some(&access(old)), &item)
    }

    fn assert_one_way(cases: &[(&Object, Value, Value, &str)]) {
        for (object, narrow, wide, expected) in cases {
            let found = lines(object, narrow, wide);
            assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
            assert!(lines(object, wide, narrow).is_empty(), "{expected}");
            assert!(lines(object, wide, wide).is_empty(), "{expected}");
        }
    }

    #[test]
    fn a_wider_table_is_named_and_a_narrower_one_is_not() {
        let table = &Object::Table;
        assert_one_way(&[
            (table, json!({ "columns": ["id"] }), json!({}), "all columns"),
            (
                table,
                json!({ "columns": ["id"] }),
                json!({ "columns": ["ssn", "id"] }),
                "columns ssn",
            ),
            (table, json!({ "rowFilter": "a" }), json!({}), "row filter is removed"),
            (table, json!({ "partitionFilter": "a" }), json!({}), "partition filter is removed"),
            (table, json!({ "history": false }), json!({ "history": true }), "history"),
            (
                table,
                json!({ "history": true, "startVersion": 5 }),
                json!({ "history": true }),
                "version 0, not 5",
            ),
            (table, json!({ "closed": true }), json!({}), "now shares"),
            (table, json!({ "rewrite": true }), json!({}), "as stored"),
            (table, json!({}), json!({ "directoryAccess": true }), "directory access"),
            (table, json!({}), json!({ "byName": true }), "later tables"),
            (table, json!({}), json!({ "allowedLocations": ["s3://b/x"] }), "s3://b/x"),
            (
                &Object::Source,
                json!({ "exclude": ["a", "b"] }),
                json!({ "exclude": ["a"] }),
                "excludes b",
            ),
        ]);
    }

    #[test]
    fn a_wider_recipient_is_named_and_a_narrower_one_is_not() {
        let recipient = &Object::Recipient;
        let addresses = |range: &str| json!({ "allowedAddresses": [range] });
        assert_one_way(&[
            (recipient, json!({ "enabled": false }), json!({ "enabled": true }), "suspended"),
            (recipient, addresses("10.0.0.1"), json!({}), "any address"),
            (recipient, addresses("10.0.0.0/24"), addresses("10.0.0.0/8"), "10.0.0.0/8"),
            (recipient, addresses("2001:db8::1"), addresses("2001:db8::/32"), "2001:db8::/32"),
            (
                &Object::Token,
                json!({ "expiresAt": "2027" }),
                json!({ "expiresAt": "2028" }),
                "2028",
            ),
            (&Object::Token, json!({ "expiresAt": "2027" }), json!({}), "never"),
        ]);
    }

    #[test]
    fn what_can_not_be_compared_widens_both_ways() {
        for (field, a, b) in [
            ("rowFilter", json!("a"), json!("b")),
            ("binding", json!("a"), json!("b")),
            ("source", json!("s3://a"), json!("s3://b")),
            ("sourceId", json!("1"), json!("2")),
            ("bucketId", json!(1), json!(2)),
        ] {
            let a = json!({ field: a });
            let b = json!({ field: b });
            assert_eq!(lines(&Object::Table, &a, &b).len(), 1, "{field}");
            assert_eq!(lines(&Object::Table, &b, &a).len(), 1, "{field}");
        }
        let named = |name: &str| json!({ "source": name, "sourceId": "1" });
        assert!(lines(&Object::Table, &named("w/n/a"), &named("w/n/b")).is_empty());
    }
}
