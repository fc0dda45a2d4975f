//! The state that a command would lead to, without proposing it.

use super::ControlView;
use crate::control::ControlMachine;
use crate::machine::{ApplyContext, ApplyError, Overlay, StateMachine, scan_changed};
use bytes::Bytes;
use lakeport_kv::{Direction, RowIter, Rows};
use lakeport_proto::control::{Refused, command, outcome};
use lakeport_types::TimestampMs;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// A snapshot with the changes of one command.
struct Previewed {
    base: Arc<dyn Rows>,
    changes: BTreeMap<Vec<u8>, Option<Bytes>>,
}

impl Rows for Previewed {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, lakeport_kv::Error> {
        match self.changes.get(key) {
            Some(change) => Ok(change.clone()),
            None => self.base.get(key),
        }
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, direction: Direction) -> RowIter<'_> {
        scan_changed(&*self.base, &self.changes, (from, to), direction)
    }
}

impl ControlView {
    /// The view after a command, if it were applied to this one at the time `now`; `None` if it would be refused.
    /// Nothing is stored.
    pub fn preview(
        &self,
        command: &command::Kind,
        now: TimestampMs,
    ) -> Result<Option<Self>, ApplyError> {
        Ok(self.try_preview(command, now)?.ok())
    }

    /// As [`Self::preview`], with the reason of a refusal.
    pub fn try_preview(
        &self,
        command: &command::Kind,
        now: TimestampMs,
    ) -> Result<Result<Self, Refused>, ApplyError> {
        let context = ApplyContext { index: self.index() + 1, term: 0, stamp: now };
        let (mut rows, command) = (Overlay::new(self.rows()), command.clone());
        let outcome = ControlMachine.apply(&mut rows, context, &ControlMachine::encode(command))?;
        if let outcome::Kind::Refused(why) = ControlMachine::decode_outcome(&outcome)? {
            return Ok(Err(why));
        }
        let rows = Previewed {
            base: Arc::clone(&self.inner.rows),
            changes: rows.into_changes().into_iter().collect(),
        };
        // With a cache of its own, because the next real change gets the same revision.
        Ok(Ok(Self::new(Arc::new(rows), context.index)?))
    }
}
