//! The status of replication, for people.

use crate::local_time::local;
use crate::output::table;
use indicatif::HumanBytes;
use lakeport_admin_api as api;

pub(super) const END_DRILL: &str =
    "End it with `lakeport admin replication resync PRIMARY REPLICA --discard-changes`.";

pub(super) fn discarded(change: &api::DiscardedChange) -> String {
    let api::DiscardedChange { kind, name, effect } = change;
    match kind.as_str() {
        "object" | "bucket" => format!("{effect:8}  {kind} {name}"),
        _ => format!("{effect:8}  {name}"),
    }
}

fn role(status: &api::ReplicationStatus) -> Vec<String> {
    let mut lines = vec![format!("Role: {}, epoch {}", status.role, status.epoch)];
    match (&status.standby, status.role.as_str()) {
        (_, "drill") => lines.push(format!("! This standby is promoted for a drill. {END_DRILL}")),
        (_, "fenced") => lines.push(
            "! Another store was promoted. This one is read-only, and refuses recipients."
                .to_owned(),
        ),
        (Some(standby), "rebuilding") => {
            lines.push(format!("Copied: {} versions", standby.rebuilt_versions))
        }
        (Some(standby), _) => {
            let time = |at: &Option<String>| at.as_deref().map_or("never".to_owned(), local);
            lines.push(format!("Last contact: {}", time(&standby.heard_at)));
            lines.push(format!("Last data: {}", time(&standby.data_as_of)));
            lines.push(format!(
                "Tables: {}",
                if standby.consistent {
                    "complete"
                } else {
                    "incomplete until the comparison of listings ends"
                }
            ));
            lines.push(format!(
                "Recipients: {}",
                if standby.serves_recipients { "served" } else { "refused" }
            ));
        }
        (None, _) if status.replicas.is_empty() => {
            lines.push("No replicas. Add one with `lakeport admin replication add`.".to_owned())
        }
        (None, _) => {}
    }
    lines.extend(
        status.standby.iter().flat_map(|standby| &standby.error).map(|error| format!("! {error}")),
    );
    lines
}

pub(super) fn status(status: &api::ReplicationStatus) -> String {
    let mut lines = role(status);
    let withheld = status.withheld.iter().filter(|_| status.standby.is_some());
    lines.extend(withheld.chain(&status.notes).map(|note| format!("! {note}")));
    if status.retained_bytes > 0 {
        lines.push(format!(
            "Deleted data that waits for replicas: {}",
            HumanBytes(status.retained_bytes)
        ));
    }
    if !status.replicas.is_empty() {
        lines.extend([
            String::new(),
            table(
                &["REPLICA", "TARGET", "BUCKETS", "STATE", "LAG", "PENDING", "LIMIT"],
                status.replicas.iter().map(row),
            ),
        ]);
    }
    let mut tables = Vec::new();
    for replica in &status.replicas {
        lines.extend(replica.error.iter().map(|error| format!("! {}: {error}", replica.name)));
        lines.extend(replica.set_aside.iter().map(|item| format!("  set aside: {item}")));
        tables.extend(replica.tables.iter().map(|lag| {
            vec![
                replica.name.clone(),
                lag.table.clone(),
                lag.commits.to_string(),
                format!("{:.1} s", lag.lag_seconds),
            ]
        }));
    }
    lines.extend(super::copy::status(status));
    if !tables.is_empty() {
        lines.extend([
            String::new(),
            table(&["REPLICA", "TABLE", "COMMITS BEHIND", "LAG"], tables.into_iter()),
        ]);
    }
    lines.join("\n")
}

fn row(replica: &api::ReplicaStatus) -> Vec<String> {
    vec![
        replica.name.clone(),
        replica.location.as_ref().map_or(replica.endpoint.clone(), |location| {
            format!("{location} at {}", replica.endpoint)
        }),
        if replica.buckets.is_empty() { "all".to_owned() } else { replica.buckets.join(", ") },
        match replica.state.as_str() {
            "comparing" => format!("comparing ({} versions)", replica.compared_versions),
            state => state.to_owned(),
        },
        format!("{:.1} s", replica.lag_seconds),
        replica.pending_changes.to_string(),
        if replica.bandwidth == 0 {
            "none".to_owned()
        } else {
            format!("{}/s", indicatif::DecimalBytes(replica.bandwidth))
        },
    ]
}
