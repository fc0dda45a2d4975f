//! Holds back the files of a response until all are copied, so that their URLs have their whole lifetime when it ends.

use super::selection::{SILENCE_MAX, Selected, Selection};
use crate::error::Error;
use lakeport_fair_queue::{FairQueue, Party, Permit};
use std::collections::VecDeque;
use tokio::time::Instant;

pub(super) struct Held {
    memory: FairQueue,
    parts: VecDeque<(Selected, Option<Permit>)>,
    is_sending: bool,
    silent_since: Instant,
}

impl Held {
    pub(super) fn new(memory: &FairQueue) -> Self {
        Self {
            memory: memory.clone(),
            parts: VecDeque::new(),
            is_sending: false,
            silent_since: Instant::now(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// As [`Selection::next`], and whether this part is the first after a wait, whose URLs need a new date.
    pub(super) async fn next(
        &mut self,
        selection: &mut Selection,
    ) -> Result<(Selected, bool), Error> {
        let was_sending = self.is_sending && !self.is_empty();
        if !was_sending {
            // The view knows how many files keep all nodes busy.
            let part = selection.next(usize::MAX).await?;
            let memory = self.memory.try_acquire(&Party::current(), part.bytes());
            self.is_sending = memory.is_none() || selection.is_over();
            self.parts.extend((!matches!(part, Selected::Waiting)).then_some((part, memory)));
        }
        if self.is_sending
            && let Some((part, _)) = self.parts.pop_front()
        {
            return Ok((part, !was_sending));
        }
        if self.silent_since.elapsed() < SILENCE_MAX {
            return Ok((Selected::Files(Vec::new()), false));
        }
        self.silent_since = Instant::now();
        Ok((Selected::Waiting, false))
    }
}
