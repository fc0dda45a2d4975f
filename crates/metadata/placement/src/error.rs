use lakeport_types::{DriveId, ErrorClass, Geometry, HasClass};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("there are no drives")]
    NoDrives,
    /// k is zero or k+m is above the widest geometry.
    #[error("invalid erasure coding {0}: it needs at least one data shard and at most {max} shards in total", max = Geometry::MAX_WIDTH)]
    InvalidGeometry(Geometry),
    /// A group can't be filled.
    #[error(
        "{geometry} with at most {most_per_node} shards on a node needs more drives or nodes: only {placeable} shards can be placed"
    )]
    TooFewDrives {
        geometry: Geometry,
        /// s.
        most_per_node: u8,
        /// Shards of a group that could be placed.
        placeable: u32,
    },
    /// Losing one node (with a single node: one drive) would lose data.
    #[error(
        "{geometry} puts up to {most_per_node} shards of an object on one node: losing it would lose data"
    )]
    NodeLossLosesData {
        geometry: Geometry,
        /// s.
        most_per_node: u8,
    },
    #[error("drive {0} is listed twice")]
    DuplicateDrive(DriveId),
    #[error("{requested} placement groups exceed the limit of {max}", max = crate::MAX_GROUPS)]
    TooManyGroups { requested: u32 },
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        ErrorClass::InvalidInput
    }
}
