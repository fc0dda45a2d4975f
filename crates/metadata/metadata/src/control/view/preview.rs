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

/// A snapshot with the changes of some commands.
#[derive(Clone)]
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
        scan_changed(&*self.base, &self.changes, from, to, direction)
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
        let mut scratch = Scratch::new(self);
        Ok(match scratch.apply(command.clone(), now)? {
            outcome::Kind::Refused(why) => Err(why),
            _ => Ok(scratch.view),
        })
    }
}

/// A private copy of the control state, to which commands can be applied. Nothing is stored.
pub struct Scratch {
    rows: Arc<Previewed>,
    view: ControlView,
}

impl Scratch {
    pub fn new(view: &ControlView) -> Self {
        let rows = Previewed { base: Arc::clone(&view.inner.rows), changes: BTreeMap::new() };
        Self { rows: Arc::new(rows), view: view.clone() }
    }

    /// Real changes will get the same revisions, so nothing may be cached by those of this view.
    pub fn view(&self) -> &ControlView {
        &self.view
    }

    /// Takes time in proportion to all rows that were changed so far.
    pub fn apply(
        &mut self,
        command: command::Kind,
        now: TimestampMs,
    ) -> Result<outcome::Kind, ApplyError> {
        let context = ApplyContext { index: self.view.index() + 1, term: 0, stamp: now };
        let mut rows = Overlay::new(self.view.rows());
        let outcome = ControlMachine.apply(&mut rows, context, &ControlMachine::encode(command))?;
        Arc::make_mut(&mut self.rows).changes.extend(rows.into_changes());
        let view = ControlView::new(Arc::<Previewed>::clone(&self.rows), context.index)?;
        self.view.inner = view.inner;
        ControlMachine::decode_outcome(&outcome)
    }
}
