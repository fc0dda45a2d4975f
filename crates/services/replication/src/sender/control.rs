//! Sends the control rows of a lane.

use super::Session;
use crate::access::WITHHELD_KEY;
use crate::error::Result;
use crate::rows::{SiteRows, take_page};
use crate::target::Target;
use crate::wire::{Call, RowPage, Rows};
use bytes::Bytes;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::replicated::lane_of;
use lakeport_proto::control::{Counters, Lane, LaneState, ReplicatedRow};
use std::collections::{BTreeMap, BTreeSet};

const LOG_PAGE: usize = 256;

/// The keys of a lane that changed after a position; `None` if the log does not know them all.
pub(crate) fn changed_keys(
    view: &ControlView,
    lane: Lane,
    mut after: u64,
) -> Result<Option<BTreeSet<Bytes>>> {
    let log = view.counters().log.unwrap_or_default();
    let mut keys = BTreeSet::new();
    if !(log.trimmed..=log.last).contains(&after) {
        return Ok(None);
    }
    while after < log.last {
        let page = view.changes(after, LOG_PAGE)?;
        if page.is_empty() || page.iter().any(|change| change.is_incomplete) {
            return Ok(None);
        }
        after += page.len() as u64;
        keys.extend(
            page.into_iter()
                .flat_map(|change| change.keys)
                .filter(|key| lane_of(key) == Some(lane)),
        );
    }
    Ok(Some(keys))
}

/// The keys under which a replica has another row, or only one side has any.
pub(crate) async fn differing_keys(
    own: &SiteRows<'_>,
    target: &dyn Target,
    lane: Lane,
) -> Result<BTreeSet<Bytes>> {
    let mut theirs = BTreeMap::new();
    let mut after = Bytes::new();
    loop {
        let page = target.call(0, Call::RowDigests(RowPage { lane: lane.into(), after })).await?;
        theirs.extend(page.rows.into_iter().map(|row| (row.key, row.value)));
        after = page.next;
        if after.is_empty() {
            break;
        }
    }
    theirs.remove(WITHHELD_KEY);
    let mut keys = BTreeSet::new();
    loop {
        let (rows, next) = own.digests(lane, &after)?;
        keys.extend(
            rows.into_iter()
                .filter(|row| theirs.remove(&row.key).flatten() != row.value)
                .map(|row| row.key),
        );
        if next.is_empty() {
            keys.extend(theirs.into_keys());
            return Ok(keys);
        }
        after = next;
        tokio::task::yield_now().await;
    }
}

impl Session<'_> {
    pub(super) fn is_behind(&self, view: &ControlView) -> bool {
        self.state.source != self.source
            || self.state.position < view.counters().log.unwrap_or_default().last
    }

    /// Brings the catalog lane to the state of a view, in one step.
    pub(super) async fn send_catalog(&mut self, view: &ControlView) -> Result<()> {
        let config = self.rows_config(view)?;
        let own = SiteRows::new(self.node, view, Some(&config))?;
        let changed = if self.state.source == self.source {
            changed_keys(view, Lane::Catalog, self.state.position)?
        } else {
            None
        };
        let state = LaneState {
            session: self.state.session,
            source: self.source.clone(),
            position: view.counters().log.unwrap_or_default().last,
        };
        let keys = match changed {
            Some(keys) => keys,
            None => differing_keys(&own, &*self.link.target, Lane::Catalog).await?,
        };
        let mut rows = keys.into_iter().map(|key| own.export(key));
        self.commit_rows(view, Lane::Catalog, &state, &mut rows, own.export_counters()).await?;
        self.state = state;
        Ok(())
    }

    /// Sends rows that appear all at once.
    pub(super) async fn commit_rows(
        &self,
        view: &ControlView,
        lane: Lane,
        state: &LaneState,
        mut rows: &mut (dyn Iterator<Item = Result<ReplicatedRow>> + Send),
        counters: Counters,
    ) -> Result<()> {
        let feature_level = crate::node::map_of(view)?.cluster.feature_level;
        loop {
            let (rows, is_last) = take_page(&mut rows)?;
            let commit = is_last.then_some(counters);
            let rows =
                Rows { lane: lane.into(), feature_level, state: state.clone(), rows, commit };
            self.call(Call::Rows(Box::new(rows))).await?;
            if is_last {
                return Ok(());
            }
        }
    }
}
