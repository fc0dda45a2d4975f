use super::barrier::WriteBarrier;
use super::proposals::{Proposal, ProposalQueue};
use crate::group::{Leadership, RaftHandle};
use crate::types::{
    BatchOutcome, COMMANDS_PER_ENTRY_MAX, CommandBatch, ENTRY_BYTES, LeaderId, TypeConfig,
};
use lakeport_metadata::{MetadataError, Plane};
use openraft::errors::ClientWriteError;
use openraft::impls::OneshotResponder;
use openraft::raft::ClientWriteResult;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, watch};

pub(crate) struct Batcher {
    plane: Plane,
    raft: RaftHandle,
    queue: ProposalQueue,
    leadership: watch::Receiver<Leadership>,
    barrier: Arc<WriteBarrier>,
    /// A command that did not fit the last entry.
    carried: Option<Proposal>,
}

impl Batcher {
    pub(crate) fn new(
        plane: Plane,
        raft: RaftHandle,
        queue: ProposalQueue,
        leadership: watch::Receiver<Leadership>,
    ) -> Self {
        Self {
            plane,
            raft,
            queue,
            leadership,
            barrier: Arc::new(WriteBarrier::new()),
            carried: None,
        }
    }

    pub(crate) fn barrier(&self) -> Arc<WriteBarrier> {
        Arc::clone(&self.barrier)
    }

    /// Runs until the queue or the group ends.
    pub(crate) async fn run(mut self) {
        while let Some(first) = self.first().await {
            let Some(slot) = self.barrier.slot().await else {
                return;
            };
            match self.await_leadership().await {
                Some(Ok(leader)) => self.send(first, slot, leader).await,
                // Whoever asked can ask there, now: it was not proposed.
                Some(Err(Elsewhere)) => first.complete(Err(self.no_leader())),
                None => return,
            }
        }
    }

    async fn first(&mut self) -> Option<Proposal> {
        match self.carried.take() {
            Some(carried) => Some(carried),
            None => self.queue.recv().await,
        }
    }

    /// Waits until it is known whether this node leads the group; `None` when the group has ended.
    async fn await_leadership(&mut self) -> Option<Result<Leading, Elsewhere>> {
        let known = |l: &Leadership| !matches!(l, Leadership::Unknown);
        let leadership = self.leadership.wait_for(known).await.ok()?;
        match &*leadership {
            Leadership::Leading { leader, stamper } => {
                Some(Ok(Leading { leader: *leader, stamp: stamper.lock().next() }))
            }
            _ => Some(Err(Elsewhere)),
        }
    }

    fn no_leader(&self) -> MetadataError {
        MetadataError::Unavailable { plane: self.plane, reason: "no_leader" }
    }

    /// Fills an entry with what waits, and hands it over.
    async fn send(&mut self, first: Proposal, slot: OwnedSemaphorePermit, leading: Leading) {
        let mut commands = Vec::new();
        let mut proposals = Vec::new();
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(proposal) = next {
            let full = bytes + proposal.command.len() > ENTRY_BYTES && !proposals.is_empty();
            if full || proposals.len() == COMMANDS_PER_ENTRY_MAX {
                self.carried = Some(proposal);
                break;
            }
            if proposal.hand_over() {
                bytes += proposal.command.len();
                commands.push(proposal.command.clone());
                proposals.push(proposal);
            }
            next = self.queue.try_recv().ok();
        }
        if proposals.is_empty() {
            return;
        }
        let batch = CommandBatch::encode(leading.stamp, &commands);
        drop(commands);
        let (responder, answer) = OneshotResponder::<TypeConfig, _>::new_pair();
        let request = self.raft.write(batch);
        let request = request.with_leader(leading.leader).responder(responder);
        let handed_over = request.await;
        let plane = self.plane;
        tokio::spawn(async move {
            let result = match handed_over {
                Ok(()) => answer.await.ok(),
                Err(_) => None,
            };
            drop(slot);
            complete(plane, proposals, result);
        });
    }
}

/// Another node leads.
struct Elsewhere;

struct Leading {
    leader: LeaderId,
    stamp: lakeport_types::TimestampMs,
}

/// Gives every proposer its outcome.
fn complete(plane: Plane, proposals: Vec<Proposal>, result: Option<ClientWriteResult<TypeConfig>>) {
    let unknown = |reason| MetadataError::OutcomeUnknown { plane, reason };
    let error = match result {
        Some(Ok(response)) => {
            let BatchOutcome { outcomes } = response.data;
            if outcomes.len() == proposals.len() {
                for (proposal, outcome) in proposals.into_iter().zip(outcomes) {
                    proposal.complete(Ok(outcome));
                }
                return;
            }
            unknown("outcomes_missing")
        }
        // Refused before it was appended.
        Some(Err(ClientWriteError::ForwardToLeader(_))) => {
            MetadataError::Unavailable { plane, reason: "no_leader" }
        }
        Some(Err(_)) => unknown("leader_lost"),
        None => unknown("stopped"),
    };
    for proposal in proposals {
        proposal.complete(Err(error.clone()));
    }
}
