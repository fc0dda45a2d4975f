//! `lakeport admin info`: what the store is made of, and how it is.

use super::{human_bytes, items, text};
use crate::target::parse_alias;
use crate::{ClientError, Context};
use serde_json::Value;

pub(super) async fn run(alias: &str, context: &Context) -> Result<(), ClientError> {
    let info: Value = context.api(&parse_alias(alias)?)?.get(&["info"]).await?;
    context.out.result("Info", &info, || info_text(&info))
}

fn info_text(info: &Value) -> String {
    if info["founded"] != Value::Bool(true) {
        return "No store is founded here yet.".to_owned();
    }
    let (health, counts) = (&info["health"], &info["counts"]);
    let mut drives = items(info, "drives");
    // Others have taken their places.
    drives.retain(|drive| drive["state"] != "replaced");
    let mut nodes = items(info, "nodes");
    nodes.retain(|node| node["state"] != "removed");
    let n_ok = |all: &[Value]| all.iter().filter(|one| one["state"] == "ok").count();
    let mut lines = vec![
        format!("Cluster: {}", text(info, "cluster")),
        format!("Version: {}", text(info, "version")),
        format!("Founded: {}", text(info, "foundedAt")),
        format!("Geometry: {}", text(info, "geometry")),
        format!(
            "Groups: {} placement, {} index",
            text(info, "placementGroups"),
            text(info, "indexGroups")
        ),
        format!("Nodes: {} ({} ok)", nodes.len(), n_ok(&nodes)),
        format!("Drives: {} ({} ok)", drives.len(), n_ok(&drives)),
        format!("Ready: {}", text(health, "ready")),
        format!("Quorum: {}", text(health, "cluster_ok")),
        format!("Can lose: {}", can_lose(health, nodes.len())),
    ];
    lines.extend(
        items(health, "reasons")
            .iter()
            .filter_map(Value::as_str)
            .map(|r| format!("! {r}")),
    );
    lines.push(format!(
        "Holds: {} buckets, {} shares of {} tables, {} tokens, {} users",
        text(counts, "buckets"),
        text(counts, "shares"),
        text(counts, "sharedTables"),
        text(counts, "tokens"),
        text(counts, "users"),
    ));
    lines.join("\n")
}

/// What may be lost further without losing data. Of a single node there is nothing to say.
pub(super) fn can_lose(health: &Value, n_nodes: usize) -> String {
    let spare = |field: &str, thing: &str| match health[field].as_u64() {
        None => "unknown".to_owned(),
        Some(1) => format!("1 more {thing}"),
        Some(n) => format!("{n} more {thing}s"),
    };
    let drives = spare("can_lose_drives", "drive");
    match n_nodes {
        0 | 1 => drives,
        _ if health["can_lose_drives"].is_null() => drives,
        _ => format!("{drives} or {}", spare("can_lose_nodes", "node")),
    }
}

/// One line of a table of drives.
pub(super) fn drive_row(drive: &Value) -> Vec<String> {
    vec![
        text(drive, "id"),
        text(drive, "node"),
        text(drive, "path"),
        text(drive, "state"),
        drive["capacityBytes"]
            .as_u64()
            .map_or_else(String::new, human_bytes),
        text(drive, "since"),
        text(drive, "reason"),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_store_with_a_lost_drive() {
        let info = json!({
            "founded": true, "cluster": "c1", "version": "0.1.0",
            "foundedAt": "2026-11-20T00:00:00Z", "geometry": "2+2",
            "placementGroups": 8, "indexGroups": 1,
            "nodes": [{ "id": 1, "state": "ok" }],
            "drives": [
                { "id": "a", "path": "/d1", "state": "ok", "capacityBytes": 1_u64 << 40 },
                { "id": "b", "path": "/d2", "state": "down", "reason": "not found at its path" },
                { "id": "c", "path": "/d2", "state": "replaced" },
            ],
            "health": { "ready": true, "cluster_ok": true, "reasons": ["drive /d2 is down"],
                        "can_lose_drives": 1, "control_age_ms": 3 },
            "counts": { "buckets": 2, "shares": 1, "sharedTables": 3, "tokens": 4, "users": 0 },
        });
        insta::assert_snapshot!(info_text(&info), @r"
        Cluster: c1
        Version: 0.1.0
        Founded: 2026-11-20T00:00:00Z
        Geometry: 2+2
        Groups: 8 placement, 1 index
        Nodes: 1 (1 ok)
        Drives: 2 (1 ok)
        Ready: yes
        Quorum: yes
        Can lose: 1 more drive
        ! drive /d2 is down
        Holds: 2 buckets, 1 shares of 3 tables, 4 tokens, 0 users
        ");
        assert_eq!(drive_row(&info["drives"][0])[4], "1.0 TiB");
        assert_eq!(
            info_text(&json!({ "founded": false })),
            "No store is founded here yet."
        );
    }

    #[test]
    fn what_may_be_lost() {
        let check = |drives: Value, nodes: Value, n_nodes: usize, expected: &str| {
            let health = json!({ "can_lose_drives": drives, "can_lose_nodes": nodes });
            assert_eq!(can_lose(&health, n_nodes), expected);
        };
        check(json!(2), json!(1), 4, "2 more drives or 1 more node");
        check(json!(0), json!(0), 3, "0 more drives or 0 more nodes");
        check(json!(2), json!(0), 1, "2 more drives");
        check(Value::Null, Value::Null, 4, "unknown");
    }
}
