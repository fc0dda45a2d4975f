//! `lakeport admin info`: what the store is made of, and how it is.

use super::{human_bytes, yes_no};
use crate::{ClientError, Context};
use lakeport_admin_api::{self as api, DriveState, NodeState};

pub(super) async fn run(alias: &str, context: &Context) -> Result<(), ClientError> {
    let info = context.api(alias)?.get(&api::GET_INFO, []).await?;
    context.out.result("Info", &info, || info_text(&info))
}

fn info_text(info: &api::Info) -> String {
    let (true, Some(health), Some(counts)) = (info.bootstrapped, &info.health, &info.counts) else {
        return "The cluster has not been bootstrapped yet.".to_owned();
    };
    let drives = info.drives.iter().flatten().filter(|drive| drive.state != DriveState::Replaced);
    let ok_drives = drives.clone().filter(|drive| drive.state == DriveState::Ok);
    let nodes = info.nodes.iter().flatten().filter(|node| node.state != NodeState::Removed);
    let ok_nodes = nodes.clone().filter(|node| node.state == NodeState::Ok);
    let n_nodes = nodes.clone().count();
    let geometry = info.geometry.clone().flatten().unwrap_or_default();
    let redundancy = if geometry.ends_with("+0") { " (no redundancy)" } else { "" };
    let mut lines = vec![
        format!("Cluster: {}", info.cluster.as_deref().unwrap_or_default()),
        format!("Version: {}", info.version.as_deref().unwrap_or_default()),
        format!("Created: {}", info.bootstrapped_at.as_deref().unwrap_or_default()),
        format!("Erasure coding: {geometry}{redundancy}"),
        format!(
            "Groups: {} placement, {} index",
            info.placement_groups.unwrap_or(0),
            info.index_groups.unwrap_or(0)
        ),
        format!("Nodes: {n_nodes} ({} ok)", ok_nodes.count()),
    ];
    lines.extend(nodes.map(node_line));
    lines.extend([
        format!("Drives: {} ({} ok)", drives.count(), ok_drives.count()),
        format!("Ready: {}", yes_no(health.ready)),
        format!("Quorum: {}", yes_no(health.cluster_ok)),
        format!("Can lose: {}", can_lose(health, n_nodes)),
    ]);
    lines.extend(zone_lines(health));
    lines.extend(health.reasons.iter().map(|reason| format!("! {reason}")));
    lines.extend(health.notices.iter().map(|line| format!("Note: {line}")));
    lines.push(format!(
        "Contents: {} buckets, {} shares of {} tables, {} tokens, {} users",
        counts.buckets, counts.shares, counts.shared_tables, counts.tokens, counts.users
    ));
    lines.join("\n")
}

fn node_line(node: &api::Node) -> String {
    let version = node.version.as_deref().unwrap_or("unknown");
    let commit = node.commit.as_ref().map(|commit| format!(" ({commit})")).unwrap_or_default();
    format!("  Node {}: {}, {}, version {version}{commit}", node.id, node.api_address, node.state)
}

/// The further failures that are tolerated. For a single node, only those of drives.
pub(super) fn can_lose(health: &api::Health, n_nodes: usize) -> String {
    let spare = |count: Option<u32>, thing: &str| match count {
        None => "unknown".to_owned(),
        Some(1) => format!("1 more {thing}"),
        Some(n) => format!("{n} more {thing}s"),
    };
    let drives = spare(health.can_lose_drives, "drive");
    let text = match n_nodes {
        0 | 1 => drives,
        _ if health.can_lose_drives.is_none() => drives,
        _ => format!("{drives} or {}", spare(health.can_lose_nodes, "node")),
    };
    match health.can_lose_disks {
        disks if disks.is_none() || disks >= health.can_lose_drives => text,
        Some(0) => {
            format!("{text}, but no disk: drives share a disk, so no disk failure is survived")
        }
        disks => format!("{text}, but only {}: drives share disks", spare(disks, "disk")),
    }
}

/// Whether a zone can be lost, and why not. Nothing for a store without labels.
pub(super) fn zone_lines(health: &api::Health) -> Vec<String> {
    let Some(zones) = &health.zones else {
        return Vec::new();
    };
    let verdict = match (zones.can_lose_for_reads, zones.can_lose_for_writes) {
        (true, true) => "yes, for reads and writes",
        (true, false) => "for reads, but NOT for writes",
        (false, _) => "NO, neither for reads nor for writes",
    };
    let mut lines =
        vec![format!("Zones: {}", zones.names.join(", ")), format!("Can lose a zone: {verdict}")];
    lines.extend(zones.reasons.iter().map(|reason| format!("! {reason}")));
    lines
}

pub(super) fn drive_row(drive: &api::Drive) -> Vec<String> {
    vec![
        drive.id.clone(),
        drive.node.to_string(),
        drive.path.clone(),
        drive.state.to_string(),
        human_bytes(drive.capacity_bytes),
        drive.since.clone(),
        drive.reason.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_with_a_lost_drive() {
        let drive = |state| api::Drive { state, capacity_bytes: 1 << 40, ..api::Drive::default() };
        let node = |id: u64, state, version: Option<&str>, commit: Option<&str>| api::Node {
            id,
            state,
            api_address: format!("http://n{id}:9000"),
            version: version.map(str::to_owned),
            commit: commit.map(str::to_owned),
            ..api::Node::default()
        };
        let mut info = api::Info {
            bootstrapped: true,
            cluster: Some("c1".into()),
            version: Some("0.2.0".into()),
            bootstrapped_at: Some("2026-11-20T00:00:00Z".into()),
            geometry: Some(Some("2+2".into())),
            placement_groups: Some(8),
            index_groups: Some(1),
            nodes: Some(vec![
                node(1, NodeState::Ok, Some("0.2.0"), Some("0123abcd")),
                node(2, NodeState::Ok, Some("0.1.0"), None),
                node(3, NodeState::Down, None, None),
                node(4, NodeState::Removed, None, None),
            ]),
            drives: Some(
                [DriveState::Ok, DriveState::Down, DriveState::Replaced].map(drive).into(),
            ),
            health: Some(api::Health {
                ready: true,
                cluster_ok: true,
                reasons: vec!["drive /d2 is down".into()],
                can_lose_drives: Some(1),
                can_lose_nodes: Some(0),
                ..api::Health::default()
            }),
            counts: Some(api::Counts {
                buckets: 2,
                shares: 1,
                shared_tables: 3,
                tokens: 4,
                users: 0,
            }),
        };
        insta::assert_snapshot!(info_text(&info), @r"
        Cluster: c1
        Version: 0.2.0
        Created: 2026-11-20T00:00:00Z
        Erasure coding: 2+2
        Groups: 8 placement, 1 index
        Nodes: 3 (2 ok)
          Node 1: http://n1:9000, ok, version 0.2.0 (0123abcd)
          Node 2: http://n2:9000, ok, version 0.1.0
          Node 3: http://n3:9000, down, version unknown
        Drives: 2 (1 ok)
        Ready: yes
        Quorum: yes
        Can lose: 1 more drive or 0 more nodes
        ! drive /d2 is down
        Contents: 2 buckets, 1 shares of 3 tables, 4 tokens, 0 users
        ");
        info.geometry = Some(Some("1+0".into()));
        assert!(info_text(&info).contains("Erasure coding: 1+0 (no redundancy)"));
        assert_eq!(drive_row(&drive(DriveState::Ok))[4], "1.0 TiB");
        assert_eq!(info_text(&api::Info::default()), "The cluster has not been bootstrapped yet.");
    }

    #[test]
    fn what_may_be_lost() {
        let check = |can_lose_drives, can_lose_nodes, n_nodes: usize, expected: &str| {
            let health = api::Health { can_lose_drives, can_lose_nodes, ..api::Health::default() };
            assert_eq!(can_lose(&health, n_nodes), expected);
        };
        check(Some(2), Some(1), 4, "2 more drives or 1 more node");
        check(Some(0), Some(0), 3, "0 more drives or 0 more nodes");
        check(Some(2), Some(0), 1, "2 more drives");
        check(None, None, 4, "unknown");
        let on_disks = |disks| {
            let health = api::Health {
                can_lose_drives: Some(2),
                can_lose_disks: Some(disks),
                ..api::Health::default()
            };
            can_lose(&health, 1)
        };
        assert_eq!(on_disks(2), "2 more drives");
        assert!(on_disks(1).ends_with("but only 1 more disk: drives share disks"));
        assert!(on_disks(0).ends_with("so no disk failure is survived"));
    }
}
