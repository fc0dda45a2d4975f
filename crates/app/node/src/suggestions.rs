//! Health notices for protections that are off, each with the command that turns it on. The jobs of automatic rebuilds and
//! of backups add their own.
//!
//! Health needs no authentication, so nothing here mentions auditing, encryption or access control.

use crate::layout::Layout;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_metadata::control::{ClusterMap, ControlView, Node, ReadError};
use lakeport_proto::control::NodeState;
use lakeport_settings::{
    REBALANCE, REBUILD_AFTER, REBUILD_MAX_DRIVES, REBUILD_MAX_NODES, REPLICA_RECOVERY_WINDOW,
    SCRUB_EVERY,
};

pub(crate) fn suggestions(view: &ControlView) -> Result<Vec<Warning>, ReadError> {
    let Some(map) = view.map()? else {
        return Ok(Vec::new());
    };
    let has_data = |node: &&Node| node.state != NodeState::NodeRemoved && !map.is_witness(node.id);
    let nodes: Vec<&Node> = map.nodes.values().filter(has_data).collect();
    let mut notices = disabled(view, nodes.len() > 1)?;
    notices.extend(metadata_on_data_drives(&map, &nodes));
    Ok(notices)
}

/// Settings that are on by default, and that were turned off.
fn disabled(view: &ControlView, is_cluster: bool) -> Result<Vec<Warning>, ReadError> {
    let rebuilds = REBUILD_AFTER.try_get(view)?.is_some();
    let settings = [
        (
            SCRUB_EVERY.try_get(view)?.is_none(),
            SCRUB_EVERY.name(),
            "the scrub is off, so damage in data that nobody reads goes unnoticed",
        ),
        (
            !REBALANCE.try_get(view)?,
            REBALANCE.name(),
            "rebalancing is off, so shards, voters and leaders are not spread evenly",
        ),
        (
            rebuilds && REBUILD_MAX_DRIVES.try_get(view)? == 0,
            REBUILD_MAX_DRIVES.name(),
            "failed drives are not rebuilt automatically",
        ),
        (
            rebuilds && is_cluster && REBUILD_MAX_NODES.try_get(view)? == 0,
            REBUILD_MAX_NODES.name(),
            "failed nodes are not rebuilt automatically",
        ),
        (
            REPLICA_RECOVERY_WINDOW.try_get(view)?.is_none(),
            REPLICA_RECOVERY_WINDOW.name(),
            "replicas do not keep what their primary deletes or overwrites",
        ),
    ];
    let off = settings.into_iter().filter(|(is_off, ..)| *is_off);
    let notices = off.map(|(_, name, effect)| {
        let text = format!("{effect}: run `lakeport admin config reset ALIAS {name}`");
        Warning::new(Advice::ExplicitChoice, text)
    });
    Ok(notices.collect())
}

/// The flags are those for one node, because nodes restart one at a time. They name a live copy, from which the empty
/// directories are filled: without it the node would find no metadata.
fn metadata_on_data_drives(map: &ClusterMap, nodes: &[&Node]) -> Option<Warning> {
    let mut affected = nodes.iter().filter(|node| node.may_take()).filter_map(|node| {
        let copies = node.metadata_copies.as_ref().filter(|copies| !copies.is_fixed)?;
        Some((map.drives.get(copies.drives.first()?)?, copies.drives.len()))
    });
    let (drive, n_copies) = affected.next()?;
    // As many copies as now, so that the node survives as many failures.
    let flash: Vec<String> = (1..=n_copies).map(|n| format!("--meta-dir FLASH{n}")).collect();
    let flash = flash.join(" ");
    let n_live = n_copies + 1;
    let node = drive.node;
    let n_others = affected.count();
    let others = if n_others > 0 { format!(" and {n_others} more") } else { String::new() };
    let copy = Layout::new(&drive.label).meta().display().to_string();
    let text = format!(
        "the metadata of node {node}{others} is on the data drives, which slows down a large store on hard disks: restart \
         node {node} with `--meta-dir '{}' {flash}`, and again without the first when \
         lakeport_kv_mirror_live_copies is {n_live} (see docs/operations/cluster.md)",
        copy.replace('\'', r"'\''")
    );
    Some(Warning::new(Advice::SlowHardware, text))
}
