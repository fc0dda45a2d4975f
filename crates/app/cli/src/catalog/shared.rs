//! In which shares a table is: whoever renames or removes it should know.

use super::names::Entry;
use crate::Context;
use lakeport_admin_api::{LIST_SHARES, ShareList, TableRef, TableView};

/// Shares that are named, so that people can read the line; the others are counted.
const NAMED_MAX: usize = 10;

/// The shares that a table is in, for people. `None` when it is in none, and for callers who may not see shares:
/// the store tells them of none.
pub(super) async fn shares_of(table: &Entry, context: &Context) -> Option<String> {
    let list = all_shares(&table.namespace.alias, context).await?;
    list_matches(&list, |shared| is_same(shared, table))
}

/// The same for the tables of a warehouse; with its bucket also for the Delta tables there.
pub(super) async fn shares_in(
    alias: &str,
    warehouse: &str,
    with_bucket: bool,
    context: &Context,
) -> Option<String> {
    let list = all_shares(alias, context).await?;
    list_matches(&list, |shared| is_in(shared, warehouse, with_bucket))
}

async fn all_shares(alias: &str, context: &Context) -> Option<ShareList> {
    context.api(alias).ok()?.get(&LIST_SHARES, []).await.ok()
}

fn list_matches(list: &ShareList, is_meant: impl Fn(&TableView) -> bool) -> Option<String> {
    let mut names = Vec::new();
    for share in &list.shares {
        for schema in &share.schemas {
            let found = schema.tables.iter().filter(|shared| is_meant(shared));
            names.extend(found.map(|s| format!("{} (as {}.{})", share.name, schema.name, s.name)));
        }
    }
    let n_more = names.len().saturating_sub(NAMED_MAX);
    names.truncate(NAMED_MAX);
    match (names.is_empty(), n_more) {
        (true, _) => None,
        (false, 0) => Some(names.join(", ")),
        (false, _) => Some(format!("{} and {n_more} more", names.join(", "))),
    }
}

/// Whether it is this very table that is shared: the store says what that is called now.
fn is_same(shared: &TableView, table: &Entry) -> bool {
    let TableRef::Uniform { warehouse, namespace, table: name, .. } = &shared.source else {
        return false;
    };
    let wanted = &table.namespace;
    !shared.removed
        && (warehouse, name) == (&wanted.warehouse, &table.name)
        && *namespace == wanted.rendered()
}

fn is_in(shared: &TableView, name: &str, with_bucket: bool) -> bool {
    match &shared.source {
        TableRef::Uniform { warehouse, .. } => !shared.removed && warehouse == name,
        TableRef::Delta { bucket, .. } => with_bucket && bucket == name,
        TableRef::Other(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::parse_entry;
    use serde_json::{Value, json};

    #[test]
    fn shares_that_a_table_is_in() {
        let table = |name: &str, source: [&str; 3], removed: bool| {
            let [warehouse, namespace, table] = source;
            json!({"name": name, "sourceType": "uniform", "warehouse": warehouse,
                "namespace": namespace, "table": table, "removed": removed})
        };
        let share = |name: &str, tables: Vec<Value>| {
            let schema = json!({"name": "s", "tables": tables});
            json!({"name": name, "schemas": [schema]})
        };
        let orders = ["lake", "eu.tpch", "orders"];
        let check = |shares: Vec<Value>, expected: Option<&str>| {
            let list = serde_json::from_value(json!({ "shares": shares })).unwrap();
            let words = ["here/lake/eu.tpch/orders".to_owned()];
            let requested = parse_entry(&words, "").unwrap();
            let found = list_matches(&list, |shared| is_same(shared, &requested));
            assert_eq!(found.as_deref(), expected);
        };
        let delta = json!({"name": "d", "sourceType": "delta", "bucket": "lake", "location": "x"});
        let others = vec![
            delta,
            table("gone", orders, true),
            table("a", ["sea", "eu.tpch", "orders"], false),
            table("b", ["lake", "tpch", "orders"], false),
            table("c", ["lake", "eu.tpch", "parts"], false),
        ];
        check(vec![share("x", others.clone())], None);
        let all = json!({ "shares": [share("x", others.clone())] });
        let all: ShareList = serde_json::from_value(all).unwrap();
        for (with_bucket, expected) in
            [(false, "x (as s.b), x (as s.c)"), (true, "x (as s.d), x (as s.b), x (as s.c)")]
        {
            let found = list_matches(&all, |shared| is_in(shared, "lake", with_bucket));
            assert_eq!(found.as_deref(), Some(expected));
        }
        let one = share("sales", vec![table("sold", orders, false)]);
        check(vec![share("x", others), one.clone()], Some("sales (as s.sold)"));
        let named = ["sales (as s.sold)"; NAMED_MAX].join(", ");
        let more = format!("{named} and 2 more");
        check(vec![one; NAMED_MAX + 2], Some(&more));
    }
}
