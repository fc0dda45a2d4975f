use lakeport_types::{ErrorClass, HasClass, TimestampMs};
use uuid::Uuid;

/// A row whose fields don't fit what such rows hold: damage, or a newer version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed {what} row in the cluster metadata")]
pub struct RowShapeError {
    pub what: &'static str,
}

impl HasClass for RowShapeError {
    fn class(&self) -> ErrorClass {
        ErrorClass::Corruption
    }
}

pub(crate) fn uuid(what: &'static str, bytes: &[u8]) -> Result<Uuid, RowShapeError> {
    Uuid::from_slice(bytes).map_err(|_| RowShapeError { what })
}

/// Empty stands for none.
pub(crate) fn uuid_or_none(
    what: &'static str,
    bytes: &[u8],
) -> Result<Option<Uuid>, RowShapeError> {
    match bytes {
        [] => Ok(None),
        _ => uuid(what, bytes).map(Some),
    }
}

/// 0 stands for none.
pub(crate) fn time_or_none(ms: u64) -> Option<TimestampMs> {
    (ms != 0).then_some(TimestampMs(ms))
}
