//! The KMS keys of tables and warehouses.

use super::ControlView;
use crate::control::read_error::ReadError;
use uuid::Uuid;

impl ControlView {
    /// The name of the key that a new object must have: that of the table which owns its location, or else that of the
    /// warehouse.
    pub fn kms_key_at(&self, bucket: &str, key: &str) -> Result<Option<String>, ReadError> {
        let Some(warehouse) = self.warehouse(bucket)? else {
            return Ok(None);
        };
        let id = Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default();
        let table = self.entry_at(id, &format!("s3://{bucket}/{key}"))?;
        let keys = table.map(|table| table.kms_key).into_iter();
        Ok(keys.chain([warehouse.kms_key]).find(|key| !key.is_empty()))
    }
}
