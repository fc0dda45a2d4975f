use super::ControlView;
use crate::control::keys as key;
use crate::control::read_error::ReadError;
use lakeport_proto::control::VerdictRow;

impl ControlView {
    /// Returns the verdict with this id, if such a task has ended a worker process.
    pub fn verdict(&self, id: &[u8]) -> Result<Option<VerdictRow>, ReadError> {
        self.get::<VerdictRow, _>("verdict", &key::hash(key::VERDICT, id))
    }
}
