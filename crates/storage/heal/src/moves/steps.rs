//! The steps that moves and refills share.

use crate::healer::Shared;
use lakeport_jobs::catch_panic;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ClusterMap;
use lakeport_object::Error;
use lakeport_object::maintenance::Placed;
use lakeport_proto::control::{ReleasePrevious, command, outcome};
use lakeport_types::DriveId;
use std::sync::Arc;

/// Why a position could not be released yet. The attempt is always retried.
#[derive(Debug, thiserror::Error)]
pub(super) enum MoveError {
    #[error("the source drive {0} is not responding")]
    Unreachable(DriveId),
    #[error("the placement group changed during the move")]
    Changed,
    #[error("{0} objects or parts could not be copied to the new drive; last error: {1}")]
    Left(u64, String),
    #[error("{0} shards could not be rebuilt")]
    Missing(u64),
    #[error("releasing the previous drive was refused: {0}")]
    Refused(String),
    #[error("{0}")]
    Panicked(String),
    #[error(transparent)]
    Engine(#[from] Error),
}

/// Runs an attempt at a group. A panic fails it like an error, so that the other groups go on and
/// it is retried.
pub(super) async fn attempt<T>(
    work: impl Future<Output = Result<T, MoveError>>,
) -> Result<T, MoveError> {
    lakeport_env::Priority::Background
        .scope(catch_panic(work))
        .await
        .map_err(MoveError::Panicked)?
}

pub(super) fn positions_of(bits: u32) -> impl Iterator<Item = u8> {
    (0..32).filter(move |position| bits & (1 << position) != 0)
}

impl Shared {
    /// Returns the current map, or fails if the group or the state of its drives has changed.
    pub(super) async fn check_placed(&self, placed: &Placed) -> Result<Arc<ClusterMap>, MoveError> {
        let view = self.metadata.control(Freshness::Confirmed).await;
        let map = view.map_err(Error::from)?.map();
        let map = map.map_err(|e| Error::from(lakeport_metadata::MetadataError::from(e)))?;
        map.filter(|map| placed.is_as_in(map)).ok_or(MoveError::Changed)
    }

    /// Removes the previous drives of `positions` from the map. This is refused if the group has
    /// changed.
    pub(super) async fn release(&self, placed: &Placed, positions: u32) -> Result<(), MoveError> {
        // Each release raises the epoch by one.
        for (position, epoch) in positions_of(positions).zip(placed.epoch()..) {
            let release = command::Kind::ReleasePrevious(ReleasePrevious {
                placement_group: placed.id().0,
                based_on_epoch: epoch,
                position: position.into(),
            });
            match self.metadata.propose_control(release).await {
                Ok(outcome::Kind::Refused(refused)) => {
                    return Err(MoveError::Refused(refused.detail));
                }
                Ok(_) => {}
                Err(error) => return Err(Error::from(error).into()),
            }
        }
        Ok(())
    }
}
