use super::{ClientId, Phase, membership, objects, ranges, settings};
use crate::history::{Action, Outcome, Register};
use crate::mutant::Mutant;
use crate::world::World;
use lakeport_cluster::ClusterNode;
use lakeport_metadata::ranges::RangeMap;
use lakeport_metadata::{MetadataClient, MetadataError};
use lakeport_types::NodeId;
use parking_lot::Mutex;
use rand::RngExt;
use std::sync::Arc;
use std::time::Duration;

/// Pause before something is tried again that has to succeed.
const RETRY: Duration = Duration::from_millis(100);

/// One client of a node, for as long as the node lives.
pub(crate) async fn work(world: Arc<World>, node: Arc<ClusterNode>, number: u64) {
    let client = Client {
        id: (node.node(), number),
        metadata: node.client(),
        world,
        process: node,
        range_map: Mutex::default(),
    };
    client.create_buckets().await;
    while client.world.workload.lock().phase() == Phase::Busy {
        let pause = client.chance(0..client.world.plan.pause_ms_max);
        tokio::time::sleep(Duration::from_millis(pause)).await;
        client.do_something().await;
    }
    client.close().await;
    client.world.workload.lock().finish(client.id);
    std::future::pending().await
}

pub(super) struct Client {
    id: ClientId,
    pub(super) metadata: Arc<dyn MetadataClient>,
    pub(super) world: Arc<World>,
    /// The node lives as long as somebody holds it.
    pub(super) process: Arc<ClusterNode>,
    /// Read again only when a group refuses it, so it is often out of date.
    pub(super) range_map: Mutex<Option<RangeMap>>,
}

impl Client {
    pub(super) fn node(&self) -> NodeId {
        self.id.0
    }

    /// Whether a write was rightly fenced: the groups end the incarnation of a removed node while its process still runs.
    pub(super) fn is_fenced(&self, reason: lakeport_proto::index::Reason) -> bool {
        reason == lakeport_proto::index::Reason::BelowFence && self.world.leaves(self.node())
    }

    pub(super) fn chance(&self, range: std::ops::Range<u64>) -> u64 {
        self.world.workload.lock().random().random_range(range)
    }

    async fn create_buckets(&self) {
        for group in self.world.plan.index_groups() {
            while !objects::create_bucket(self, group).await {
                self.say_what_is_wanted().await;
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    async fn say_what_is_wanted(&self) {
        let wish = self.world.workload.lock().open_wish();
        if let Some(wish) = wish {
            membership::propose_wish(self, wish).await;
        }
    }

    async fn do_something(&self) {
        self.say_what_is_wanted().await;
        let is_ranged = self.world.plan.moves_ranges && self.chance(0..2) == 0;
        if is_ranged && self.chance(0..3) == 0 {
            return Box::pin(ranges::drive(self)).await;
        }
        let (at, register) = if is_ranged {
            self.world.workload.lock().ranged_register()
        } else {
            self.world.workload.lock().any_register()
        };
        let kind = self.chance(0..12);
        if register.group == 0 && kind == 0 {
            return settings::check_confirmed(self, &register).await;
        }
        if register.group != 0 && kind == 0 {
            return objects::list(self, register.group).await;
        }
        let outcome = match kind {
            1..5 => self.operate(&register, Action::Read).await,
            5 | 6 => self.put_new(&register).await,
            7..10 => self.replace(&register).await,
            10 if register.group != 0 => self.operate(&register, Action::Delete).await,
            _ => self.put(&register).await,
        };
        if outcome == Outcome::Unknown {
            self.world.workload.lock().note_unknown(register.group, at);
        }
    }

    async fn put(&self, register: &Register) -> Outcome {
        let value = self.world.workload.lock().new_value();
        self.operate(register, Action::Put(value)).await
    }

    async fn put_new(&self, register: &Register) -> Outcome {
        let value = self.world.workload.lock().new_value();
        self.operate(register, Action::PutNew(value)).await
    }

    /// Reads, and replaces what it has read.
    async fn replace(&self, register: &Register) -> Outcome {
        let Outcome::Found(Some(old)) = self.operate(register, Action::Read).await else {
            return Outcome::Never;
        };
        let value = self.world.workload.lock().new_value();
        self.operate(register, Action::Replace(old, value)).await
    }

    /// Does one thing, and writes it into the history.
    pub(super) async fn operate(&self, register: &Register, action: Action) -> Outcome {
        let world = &*self.world;
        let (node, number) = self.id;
        let ticket = world.history.lock().invoke(register, action, world.step());
        let outcome = match register.group {
            0 => settings::operate(self, &register.key, action).await,
            ranges::RANGED => Box::pin(ranges::operate(self, register, action)).await,
            _ => objects::operate(self, register, action).await,
        };
        let outcome = match outcome {
            Outcome::Unknown if world.mutant == Some(Mutant::AckBeforeCommit) => Outcome::Done,
            outcome => outcome,
        };
        world.note(format_args!("{node}.{number} {register:?} {action:?} -> {outcome:?}"));
        let mut history = world.history.lock();
        history.complete(&ticket, outcome, world.step());
        outcome
    }

    /// The last work of a run: writes must be taken by every group now, and everything must be there.
    async fn close(&self) {
        loop {
            // What was asked for during the faults is still wanted.
            let wish = self.world.workload.lock().open_wish();
            let Some(wish) = wish else { break };
            membership::propose_wish(self, wish).await;
            tokio::time::sleep(RETRY).await;
        }
        while self.world.plan.moves_ranges && !Box::pin(ranges::settle(self)).await {
            tokio::time::sleep(RETRY).await;
        }
        for group in 0..=self.world.plan.n_index_groups {
            let key = format!("closing-{}-{}", self.id.0, self.id.1);
            let register = Register { group, key };
            while self.put(&register).await != Outcome::Done {
                tokio::time::sleep(RETRY).await;
            }
        }
        if self.id.1 != 0 {
            return;
        }
        let all = self.world.history.lock().registers();
        for register in all {
            while !matches!(self.operate(&register, Action::Read).await, Outcome::Found(_)) {
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

/// What an error says of a command.
pub(super) fn outcome_of(error: &MetadataError) -> Outcome {
    match error {
        MetadataError::Unavailable { .. } | MetadataError::OutOfSpace { .. } => Outcome::Never,
        _ => Outcome::Unknown,
    }
}
