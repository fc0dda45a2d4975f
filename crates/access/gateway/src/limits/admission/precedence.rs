//! Lets a recipient's only query go ahead of the responses that others are receiving, which admission has passed long before.

use super::gate::{TURN, TenantId};
use crate::limits::count_delay;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Responses pause for at most one in so many parts of the time, however many queries there are.
const TIME_PARTS: u32 = 25;
/// Unused parts are saved for so long.
const SAVED_FOR: Duration = Duration::from_secs(5);

#[derive(Default)]
struct State {
    /// Who has precedence, and until when.
    holder: Option<(TenantId, Instant)>,
    /// When the pauses so far are paid for.
    paid_at: Option<Instant>,
}

#[derive(Clone, Default)]
pub(super) struct Precedence(watch::Sender<State>);

/// Ends a precedence early when it is dropped.
pub(super) struct Preceding(Precedence, (TenantId, Instant));

impl Precedence {
    pub(super) fn begin(&self, tenant: TenantId, now: Instant) -> Option<Preceding> {
        let holder = (tenant, now + TURN);
        let has_begun = self.0.send_if_modified(|state| {
            let paid_at = state.paid_at.map_or(now, |at| at.max(now));
            let is_free =
                paid_at < now + SAVED_FOR && state.holder.is_none_or(|(_, end)| end <= now);
            if is_free {
                *state = State { holder: Some(holder), paid_at: Some(paid_at + TURN * TIME_PARTS) };
            }
            is_free
        });
        has_begun.then(|| Preceding(self.clone(), holder))
    }

    /// Waits while another tenant has precedence.
    pub(super) async fn give_way(&self, tenant: TenantId) {
        let holder = self.0.borrow().holder;
        if let Some((_, end)) = holder.filter(|(who, end)| *who != tenant && Instant::now() < *end)
        {
            count_delay("fairness");
            let _ = timeout_at(end, self.0.subscribe().wait_for(|now| now.holder != holder)).await;
        }
    }
}

impl Drop for Preceding {
    fn drop(&mut self) {
        self.0.0.send_modify(|state| {
            if let Some((_, end)) = state.holder.take_if(|holder| *holder == self.1) {
                state.paid_at = state.paid_at.map(|at| at - (end - Instant::now()) * TIME_PARTS);
            }
        });
    }
}
