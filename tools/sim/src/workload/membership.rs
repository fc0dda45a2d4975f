//! What operators and new nodes say to the control plane: that a node joins, or is to leave, or that there are to be more groups.

use super::Wish;
use super::client::Client;
use crate::machine::Belonging;
use bytes::Bytes;
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_proto::control::{
    AddIndexGroups, AddNode, DriveRow, NodeRow, Reason, SetNodeLeaving, command::Kind as Command,
    outcome::Kind as Answer,
};
use lakeport_types::NodeId;

/// Proposes the change once. It may have been proposed before.
pub(super) async fn propose_wish(client: &Client, wish: Wish) {
    let command = match wish {
        Wish::Join(node) => join(client, node),
        Wish::AddGroup(group) => Command::AddIndexGroups(AddIndexGroups {
            groups: vec![client.world.plan.index_group(group)],
        }),
        Wish::Leave(node) => Command::SetNodeLeaving(SetNodeLeaving {
            node_id: node.0,
            leaving: true,
            ..SetNodeLeaving::default()
        }),
    };
    let world = &client.world;
    match client.metadata.propose_control(command).await {
        Ok(Answer::NodeAdded(added)) => {
            let node = NodeId(added.node_id);
            world.note(format_args!("{node} is taken in"));
            // The bootstrap names the others, and where they are.
            let introduction = world.plan.bootstrap(node).command;
            let belonging = Belonging::Joins(Some(Box::new(introduction)));
            world.machines[&node].state().belonging = belonging;
        }
        Ok(Answer::Done(_)) => {}
        // It has left already.
        Ok(Answer::Refused(why)) if why.reason() == Reason::WrongState => {}
        Ok(other) => world.violated(format!("{wish:?}: {other:?}")),
        Err(_) => return,
    }
    world.workload.lock().fulfilled(wish);
}

fn join(client: &Client, node: NodeId) -> Command {
    let plan = &client.world.plan;
    let drive = DriveRow {
        drive_id: Bytes::copy_from_slice(&u128::from(node.0).to_be_bytes()),
        pool_id: 1,
        label: "/drive".into(),
        capacity_bytes: 1 << 40,
        ..DriveRow::default()
    };
    Command::AddNode(AddNode {
        node: Some(NodeRow {
            cluster_address: plan.address(node),
            api_address: format!("{}:9000", crate::plan::host_name(node)),
            feature_level: FEATURE_LEVEL,
            ..NodeRow::default()
        }),
        drives: vec![drive],
    })
}
