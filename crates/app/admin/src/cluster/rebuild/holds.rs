//! Maintenance holds, which are stored in one setting that `admin config` does not list.
//!
//! The format is described in `docs/internals/formats/control-rows.md`.

use lakeport_metadata::control::{ControlView, ReadError, basis_absent, basis_revision};
use lakeport_proto::control::Basis;
use lakeport_types::{NodeId, TimestampMs};
use std::collections::BTreeMap;

pub(super) const SETTING: &str = "rebuild.holds";
/// The scope of a hold on all nodes. Any other scope is a node number.
pub(super) const CLUSTER: &str = "cluster";

/// The cluster time at which each hold expires, in milliseconds, by scope.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Holds(pub(super) BTreeMap<String, u64>);

impl Holds {
    /// Returns the unexpired holds, and the basis for a conditional update of them.
    pub(super) fn read(view: &ControlView) -> Result<(Self, Option<Basis>), ReadError> {
        let Some(setting) = view.setting(SETTING)? else {
            return Ok((Self::default(), basis_absent()));
        };
        // The trusted time ignores clock jumps, so a jump cannot expire a hold.
        let now = view.clock().status().trusted;
        let text = setting.current.value.as_deref().unwrap_or("{}");
        let basis = basis_revision(setting.current.revision);
        Ok((Self::parse(text, now), basis))
    }

    /// Drops expired holds. A malformed value holds the whole cluster until that hold is released.
    pub(super) fn parse(text: &str, now: TimestampMs) -> Self {
        let held = || BTreeMap::from([(CLUSTER.to_owned(), now.0.saturating_add(3_600_000))]);
        let mut holds: BTreeMap<String, u64> =
            serde_json::from_str(text).unwrap_or_else(|_| held());
        holds.retain(|_, until| *until > now.0);
        Self(holds)
    }

    /// Returns the latest expiry of the holds that cover a node.
    pub(super) fn until(&self, node: NodeId) -> Option<TimestampMs> {
        let holds = [self.0.get(CLUSTER), self.0.get(&node.to_string())];
        holds.into_iter().flatten().max().copied().map(TimestampMs)
    }
}
