use crate::machine::{Belonging, MachineClock, MachineDrives, MachineStore};
use crate::network::SimulatedPeers;
use crate::plan::CLUSTER;
use crate::workload;
use crate::world::World;
use lakeport_cluster::{
    ClusterNode, Deps, Error, NodeIdentity, PeerService, RpcTransport, Settings, Stored,
};
use lakeport_env::Clock;
use lakeport_kv::Kv;
use lakeport_types::{ClusterId, NodeId};
use std::sync::Arc;
use std::time::Duration;

/// How often a node looks whether it is wanted.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// One incarnation of a node's process: starts it on its machine, and lets clients work on it until it is killed.
///
/// # Errors
/// None that ends a run by itself: what goes wrong is told to the world.
pub(crate) async fn live(world: Arc<World>, me: NodeId) -> turmoil::Result {
    match start(&world, me).await {
        Ok(()) => {}
        // The others were away for too long.
        Err(error @ Error::StartTimeout { .. }) => end(&world, me, &error.to_string()),
        Err(Error::NotWanted { .. }) if world.leaves(me) => leave(&world, me),
        Err(error) => fail(&world, me, &error.to_string()),
    }
    std::future::pending().await
}

async fn start(world: &Arc<World>, me: NodeId) -> Result<(), Error> {
    let machine = world.machines[&me].clone();
    let peers = SimulatedPeers::listen(machine.clone(), world.clone()).await;
    let peers = peers.expect("nothing else listens on this host");
    let service = PeerService::default();
    tokio::spawn(peers.clone().serve(service.clone()));
    let clock: Arc<dyn Clock> =
        Arc::new(MachineClock { machine: machine.clone(), world: world.clone() });
    let kv: Arc<dyn Kv> = MachineStore::open(machine.clone(), world.clone());
    if Stored::read(&*kv)?.is_none() {
        begin(world, me, &*kv, &*clock).await?;
    }
    let deps = Deps { kv, clock, transport: RpcTransport::new(peers), service };
    let node = ClusterNode::start(settings(world, me), deps).await?;
    world.begins_incarnation(me, node.incarnation());
    machine.state().running = Arc::downgrade(&node);
    for client in 0..world.plan.n_clients {
        tokio::spawn(workload::work(world.clone(), node.clone(), client));
    }
    while !machine.state().is_to_stop {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    node.hand_over().await;
    node.shutdown().await;
    end(world, me, "it was stopped");
    Ok(())
}

/// Makes an empty store that of a node: one that bootstraps the cluster, or joins it when it is asked to.
async fn begin(world: &World, me: NodeId, kv: &dyn Kv, clock: &dyn Clock) -> Result<(), Error> {
    let bootstrap = world.plan.bootstrap(me);
    loop {
        let belonging = world.machines[&me].state().belonging.clone();
        match belonging {
            Belonging::Joins(Some(introduction)) => {
                let cluster = ClusterId(CLUSTER);
                let identity = NodeIdentity { cluster, node: me };
                return ClusterNode::join(identity, &introduction, kv);
            }
            Belonging::Spare | Belonging::Joins(None) => tokio::time::sleep(LOOK_EVERY).await,
            _ => return ClusterNode::prepare(bootstrap, kv, clock),
        }
    }
}

fn settings(world: &Arc<World>, me: NodeId) -> Settings {
    let seen = world.clone();
    let mut settings = Settings::new(move |report| fail(&seen, me, &report.to_string()));
    settings.cluster_address = world.plan.address(me);
    settings.kept_log = world.plan.kept_log;
    settings.renew_interval = Duration::from_secs(5);
    settings.simulated_drives = Some(Arc::new(MachineDrives {
        machine: world.machines[&me].clone(),
        mutant: world.mutant,
    }));
    settings
}

/// A process that can't go on ends. Only a store that failed is a reason for that, and having left.
fn fail(world: &World, me: NodeId, reason: &str) {
    if world.leaves(me) && reason.contains("taken out of the cluster") {
        return leave(world, me);
    }
    if !world.machines[&me].state().store_failed {
        world.violated(format!("node {me} can't go on: {reason}"));
    }
    end(world, me, reason);
}

fn leave(world: &World, me: NodeId) {
    world.note(format_args!("{me} has left"));
    world.machines[&me].state().belonging = Belonging::Gone;
}

/// The process ends by itself; the run starts it again.
fn end(world: &World, me: NodeId, reason: &str) {
    world.note(format_args!("{me} ends: {reason}"));
    world.machines[&me].state().has_ended = true;
}
