//! The page of the whole cluster, and the groups of its metadata.

use crate::world::World;
use lakeport_metadata::control::IndexGroup;
use lakeport_proto::control::{NodeState, ReleaseFormerVoters, SetNodeState, command};
use lakeport_types::{IndexGroupId, NodeId};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn what_moves_is_counted() {
    let world = World::of(5, 2).await;
    let page = world.done("root", "GET", "/cluster", &Value::Null).await;
    let still = json!({ "total": 320, "moving": 0, "toLeave": 0, "toEvenOut": 0, "stuck": [] });
    assert_eq!(page["positions"], still);
    assert_eq!(page["indexGroupsMoving"], json!([]));
    let layout = json!([{
        "generation": 1, "storageClass": "STANDARD", "geometry": "2+2", "groups": 80, "open": 80,
    }]);
    assert_eq!(page["layouts"], layout);

    let positions = world.done("root", "GET", "/nodes/1", &Value::Null).await["positions"].clone();
    world.done("root", "POST", "/nodes/1/drain", &Value::Null).await;
    let page = world.done("root", "GET", "/cluster", &Value::Null).await;
    assert_eq!(page["positions"]["toLeave"], positions);
    assert_eq!(page["indexGroupsMoving"], json!([1]));

    // Its drives are waited for while it is down.
    let down = SetNodeState { node_id: 1, state: NodeState::NodeDown.into(), based_on: None };
    world.command(command::Kind::SetNodeState(down)).await;
    let page = world.done("root", "GET", "/cluster", &Value::Null).await;
    assert_eq!(page["positions"]["toLeave"], positions);
    assert_eq!(page["positions"]["stuck"].as_array().unwrap().len(), 2);
}

/// Who votes in the index group, and who is to give up its copy.
async fn votes(world: &World) -> (Vec<u64>, Vec<u64>) {
    let map = world.map().await;
    let group: &IndexGroup = &map.index_groups[&IndexGroupId(1)];
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    (numbers(&group.voters), numbers(&group.former_voters))
}

/// Leaders and votes could be moved by taking nodes out, and in no other way.
#[tokio::test(flavor = "multi_thread")]
async fn operators_say_who_leads_and_who_votes() {
    let world = World::of(5, 2).await;
    let response = world.done("root", "GET", "/cluster/groups", &Value::Null).await;
    let expected = json!([
        { "group": "control", "leader": 1, "voters": [1, 2, 3], "behind": [3], "formerVoters": [] },
        { "group": "index-1", "leader": 1, "voters": [1, 2, 3], "behind": [3], "formerVoters": [] },
    ]);
    assert_eq!(response["groups"], expected);

    let leader = "/cluster/groups/1/leader";
    let moved = "/cluster/groups/1/votes";
    let to_second = json!({ "node": 2 });
    let vote = json!({ "from": 1, "to": 4 });
    // Leaders are spread by themselves, so this one goes back.
    let led = world.done("root", "POST", leader, &to_second).await;
    assert_eq!(led["lasts"], false);
    assert_eq!(votes(&world).await.0, [1, 2, 3]);
    let (status, error) = world.ask("root", "POST", moved, &vote).await;
    assert_eq!((status, &error["error"]["code"]), (412, &json!("Rebalanced")));

    let off = json!({ "value": "off" });
    world.done("root", "PUT", "/config/rebalance", &off).await;
    let led = world.done("root", "POST", leader, &to_second).await;
    assert_eq!(led["lasts"], true);
    assert_eq!(votes(&world).await.0, [2, 1, 3]);
    world.done("root", "POST", moved, &vote).await;
    assert_eq!(votes(&world).await, (vec![2, 3, 4], vec![1]));

    // A no means that nothing was changed, and silence does not.
    let of_control = "/cluster/groups/control/votes";
    for (from, status, code) in [(1, 412, "NotMoved"), (2, 503, "OutcomeUnknown")] {
        let order = json!({ "from": from, "to": 4 });
        let (answered, error) = world.ask("root", "POST", of_control, &order).await;
        assert_eq!((answered, &error["error"]["code"]), (status, &json!(code)), "{error}");
    }

    for (node, code) in [(3, "NotTaken"), (5, "NoVote"), (9, "NoSuchNode")] {
        let (_, error) = world.ask("root", "POST", leader, &json!({ "node": node })).await;
        assert_eq!(error["error"]["code"], code);
    }
    // The first voter comes to lead by itself, so this was no refusal.
    let release = ReleaseFormerVoters { index_group: 1, based_on: None };
    let release = command::Kind::ReleaseFormerVoters(release);
    world.command(release).await;
    let to_fourth = json!({ "node": 4 });
    let (_, error) = world.ask("root", "POST", leader, &to_fourth).await;
    assert_eq!(error["error"]["code"], "NotTaken", "it has no vote yet");
    *world.index_voters.lock().unwrap() = vec![2, 3, 4];
    let (_, error) = world.ask("root", "POST", leader, &to_fourth).await;
    assert_eq!(error["error"]["code"], "OutcomeUnknown");
    assert_eq!(votes(&world).await.0, [4, 2, 3]);
    let (status, _) = world.ask("root", "POST", "/cluster/groups/7/leader", &to_second).await;
    assert_eq!(status, 404);
}
