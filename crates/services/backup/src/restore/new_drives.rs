//! Which drive of a backup each new drive stands in for.

use super::plan::{is_given_up, is_member};
use crate::error::Error;
use crate::manifest::BackupId;
use lakeport_metadata::control::ClusterRows;
use lakeport_types::DriveId;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Empty drives that take the place of a node's lost ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NewDrives {
    pub backup: BackupId,
    pub node: u64,
    /// All nodes of the backup.
    pub nodes: Vec<u64>,
    /// Each path, with the ID that it gets.
    pub drives: Vec<(PathBuf, DriveId)>,
}

/// Gives each path a drive of a node: the one that was there, if there was one. A single node need
/// not be named. Fails if the node is not clear, or had another number of drives.
pub fn drives_of_node(
    backup: BackupId,
    rows: &ClusterRows,
    node: Option<u64>,
    mut paths: Vec<PathBuf>,
) -> Result<NewDrives, Error> {
    let members = || rows.nodes.values().filter(|row| is_member(row));
    let nodes: Vec<u64> = members().map(|row| row.node_id).collect();
    let node = match (node, &nodes[..]) {
        (None, [only]) => *only,
        (Some(node), _) if nodes.contains(&node) => node,
        _ => {
            let list: Vec<String> =
                members().map(|row| format!("{} ({})", row.node_id, row.api_address)).collect();
            return Err(Error::refused(
                format!("the backup has the nodes {}", list.join(", ")),
                "say with --node which of them this machine replaces",
            ));
        }
    };
    let own = rows.drives.iter();
    let mut own: Vec<_> = own.filter(|(_, row)| row.node_id == node && !is_given_up(row)).collect();
    if paths.len() != own.len() || paths.iter().collect::<BTreeSet<_>>().len() != own.len() {
        return Err(Error::refused(
            format!("node {node} had {} drives", own.len()),
            "pass as many different directories; add or remove drives after the restore",
        ));
    }
    own.sort_by_key(|(_, row)| row.label.clone());
    paths.sort();
    let mut drives = Vec::new();
    let mut moved = Vec::new();
    for (id, row) in own {
        match paths.iter().position(|path| path == Path::new(&row.label)) {
            Some(at) => drives.push((paths.remove(at), DriveId(*id))),
            None => moved.push(DriveId(*id)),
        }
    }
    drives.extend(paths.into_iter().zip(moved));
    drives.sort();
    Ok(NewDrives { backup, node, nodes, drives })
}
