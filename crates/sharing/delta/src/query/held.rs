//! Holds back the files of a response until all are copied, so that their URLs have their whole lifetime when it ends.

use super::selection::{SILENCE_MAX, Selected, Selection};
use crate::error::Error;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

pub(super) struct Held {
    memory: Arc<Semaphore>,
    parts: VecDeque<(Selected, Option<OwnedSemaphorePermit>)>,
    is_sending: bool,
    silent_since: Instant,
}

impl Held {
    pub(super) fn new(memory: &Arc<Semaphore>) -> Self {
        Self {
            memory: Arc::clone(memory),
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
            let memory = Arc::clone(&self.memory)
                .try_acquire_many_owned(part.bytes().try_into().unwrap_or(u32::MAX))
                .ok();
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
