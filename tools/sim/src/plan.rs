use bytes::Bytes;
use lakeport_cluster::{Bootstrap, KeptLog, n_voters};
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_proto::control::{IndexGroupRow, Initialize, NodeRow, PoolRow};
use lakeport_types::{IndexGroupId, NodeId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

/// Where nodes listen for each other.
pub(crate) const PORT: u16 = 9010;

/// The cluster.
pub(crate) const CLUSTER: Uuid = Uuid::from_u128(0x5eed);

/// What kind of cluster a seed makes.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) n_nodes: u64,
    pub(crate) n_index_groups: u32,
    /// Clients on each node.
    pub(crate) n_clients: u64,
    /// Longest pause between two operations of a client, in ms.
    pub(crate) pause_ms_max: u64,
    pub(crate) kept_log: KeptLog,
    /// A node that is not there at first may join.
    pub(crate) has_spare: bool,
    /// Things go wrong while the cluster is bootstrapped.
    pub(crate) is_bootstrapped_in_storm: bool,
    /// The last index group is added when the cluster is at work.
    pub(crate) adds_a_group: bool,
    /// There is also a bucket whose key ranges move between the index groups.
    pub(crate) moves_ranges: bool,
}

impl Plan {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        // Mostly the smallest cluster that stands a loss: what goes wrong goes wrong there sooner.
        let n_nodes = [3, 3, 3, 3, 4, 5, 5, 1][random.random_range(0..8)];
        // Short logs, so that who was away needs a snapshot; or long ones, so that nobody does.
        let entries = [16, 16, 60, 50_000][random.random_range(0..4)];
        let mut plan = Self {
            n_nodes,
            has_spare: random.random_bool(0.4),
            is_bootstrapped_in_storm: random.random_bool(0.2),
            n_index_groups: random.random_range(1..=3),
            n_clients: random.random_range(1..=3),
            pause_ms_max: [150, 400][random.random_range(0..2)],
            kept_log: KeptLog { entries, entries_min: entries / 2, ..KeptLog::default() },
            adds_a_group: false,
            moves_ranges: false,
        };
        // While a node may leave, operators would have to add another group in place of one that it was to begin.
        let may_add = n_nodes <= 3 && !plan.has_spare && plan.n_index_groups > 1;
        plan.adds_a_group = may_add && random.random_bool(0.5);
        plan.moves_ranges = plan.n_index_groups > 1 && seed.is_multiple_of(3);
        plan
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.n_nodes).map(NodeId)
    }

    /// The node that stands by. It will have this number because no other one joins.
    pub(crate) fn spare(&self) -> Option<NodeId> {
        self.has_spare.then_some(NodeId(self.n_nodes + 1))
    }

    pub(crate) fn index_groups(&self) -> impl Iterator<Item = IndexGroupId> + use<> {
        (1..=self.n_index_groups).map(IndexGroupId)
    }

    /// The group that the bootstrap leaves out.
    pub(crate) fn late_group(&self) -> Option<IndexGroupId> {
        self.adds_a_group.then_some(IndexGroupId(self.n_index_groups))
    }

    pub(crate) fn index_group(&self, group: IndexGroupId) -> IndexGroupRow {
        IndexGroupRow {
            index_group: group.0,
            voters: self.first_voters(group),
            ..IndexGroupRow::default()
        }
    }

    /// Where a node listens for the others.
    pub(crate) fn address(&self, node: NodeId) -> String {
        format!("{}:{PORT}", host_name(node))
    }

    /// The bootstrap as one of the nodes is given it.
    pub(crate) fn bootstrap(&self, node: NodeId) -> Bootstrap {
        let nodes = self.nodes().map(|node| NodeRow {
            node_id: node.0,
            cluster_address: self.address(node),
            api_address: format!("{}:9000", host_name(node)),
            feature_level: FEATURE_LEVEL,
            ..NodeRow::default()
        });
        let pool = PoolRow { pool_id: 1, name: "default".into(), ..PoolRow::default() };
        let bootstrapped = self.index_groups().filter(|group| Some(*group) != self.late_group());
        let index_groups = bootstrapped.map(|group| self.index_group(group));
        let command = Initialize {
            cluster_id: Bytes::copy_from_slice(CLUSTER.as_bytes()),
            feature_level: FEATURE_LEVEL,
            nodes: nodes.collect(),
            pools: vec![pool],
            index_groups: index_groups.collect(),
            ..Initialize::default()
        };
        Bootstrap { node, command }
    }

    /// The votes of an index group go round.
    fn first_voters(&self, group: IndexGroupId) -> Vec<u64> {
        let n = n_voters(usize::try_from(self.n_nodes).unwrap_or(1)) as u64;
        let first = u64::from(group.0);
        (first..first + n).map(|at| at % self.n_nodes + 1).collect()
    }
}

/// Name of a node's host in the simulated network.
pub(crate) fn host_name(node: NodeId) -> String {
    format!("node-{node}")
}
