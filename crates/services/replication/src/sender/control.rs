//! Sends the control rows of a lane.

use super::Session;
use crate::access::WITHHELD_KEY;
use crate::error::Result;
use crate::rows::{SiteRows, take_page};
use crate::target::Target;
use crate::versions::find_bucket;
use crate::wire::{Call, RowPage, Rows};
use bytes::Bytes;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::replicated::{Owner, lane_of, owner_of};
use lakeport_proto::control::{BucketAccessRow, Counters, Lane, LaneState, ReplicatedRow};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

const LOG_PAGE: usize = 256;

/// The keys of a lane that changed after a position; `None` if the log does not know them all.
pub(crate) fn changed_keys(
    view: &ControlView,
    lane: Lane,
    mut after: u64,
) -> Result<Option<BTreeSet<Bytes>>> {
    let (log, mut keys) = (view.counters().log.unwrap_or_default(), BTreeSet::new());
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
    let (mut theirs, mut after) = (BTreeMap::new(), Bytes::new());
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

    /// A policy belongs to a name. While the replica has the objects of a deleted bucket, neither the end of its policy nor
    /// that of a successor may open them, so it gets one that denies everything.
    async fn policies_of_former_buckets(
        &self,
        view: &ControlView,
        keys: &BTreeSet<Bytes>,
    ) -> Result<BTreeMap<Bytes, Bytes>> {
        let (mut by_name, mut closed) = (BTreeMap::new(), BTreeMap::new());
        for key in keys {
            if let (Lane::Access, Some(Owner::Bucket(name))) = (self.lane, owner_of(key)) {
                by_name.insert(name, key);
            }
        }
        if by_name.is_empty() {
            return Ok(closed);
        }
        for bucket in self.call(Call::ListBuckets(())).await?.buckets {
            if let (Some(key), None) =
                (by_name.get(bucket.name.as_str()), find_bucket(view, &bucket)?)
            {
                let resources =
                    ["", "/*"].map(|rest| format!("arn:aws:s3:::{}{rest}", bucket.name));
                let deny = serde_json::json!({ "Sid": "DeletedOnThePrimary", "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": resources });
                let policy =
                    serde_json::json!({ "Version": "2012-10-17", "Statement": [deny] }).to_string();
                // No stored policy has this revision.
                let row = BucketAccessRow { policy, public_access_block: None, revision: 1 };
                closed.insert((*key).clone(), row.encode_to_vec().into());
            }
        }
        Ok(closed)
    }

    /// Brings the lane to the state of a view, in one step. Returns whether anything was sent.
    pub(super) async fn send_rows(
        &mut self,
        view: &ControlView,
        is_heartbeat: bool,
    ) -> Result<bool> {
        match self.lane {
            Lane::Access => Box::pin(self.send_access(view, is_heartbeat)).await,
            Lane::Catalog => Box::pin(self.mirror_rows(view, is_heartbeat)).await,
        }
    }

    /// Sends the rows as they are: those of the catalog, and those of access below feature level 16.
    pub(super) async fn mirror_rows(
        &mut self,
        view: &ControlView,
        is_heartbeat: bool,
    ) -> Result<bool> {
        let config = match self.lane {
            Lane::Access => self.config().clone(),
            Lane::Catalog => self.rows_config(view)?,
        };
        let own = SiteRows::new(self.node, view, Some(&config))?;
        let changed = match self.state.source == self.source {
            true => changed_keys(view, self.lane, self.state.position)?,
            false => None,
        };
        let state = LaneState {
            session: self.state.session,
            source: self.source.clone(),
            position: view.counters().log.unwrap_or_default().last,
        };
        let mut keys = match changed {
            Some(keys) if keys.is_empty() && !is_heartbeat => {
                self.state = state;
                return Ok(false);
            }
            Some(keys) => keys,
            None => differing_keys(&own, &*self.link.target, self.lane).await?,
        };
        keys.extend(std::mem::take(&mut self.closed).into_keys());
        self.closed = self.policies_of_former_buckets(view, &keys).await?;
        // Without its source, the next session compares all rows.
        let source = if self.closed.is_empty() { self.source.clone() } else { Bytes::new() };
        let sent = LaneState { source, ..state.clone() };
        let mut rows = keys.into_iter().map(|key| match self.closed.get(&key).cloned() {
            None => own.export(key),
            value => Ok(ReplicatedRow { key, value }),
        });
        self.commit_rows(view, (self.lane, &sent), &mut rows, own.export_counters()).await?;
        self.state = state;
        Ok(true)
    }

    /// Sends rows that appear all at once.
    pub(super) async fn commit_rows(
        &self,
        view: &ControlView,
        (lane, state): (Lane, &LaneState),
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
