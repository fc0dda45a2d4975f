//! Reads the volumes of shares.

use super::ControlView;
use crate::control::keys as key;
use crate::control::model::{SharedTableRef, Volume};
use crate::control::names::fold_name;
use crate::control::read_error::ReadError;
use lakeport_proto::control::{TableIdRow, VolumeRow};
use uuid::Uuid;

impl ControlView {
    /// A volume, ignoring case.
    pub fn volume(
        &self,
        share: Uuid,
        schema: &str,
        name: &str,
    ) -> Result<Option<Volume>, ReadError> {
        self.get::<VolumeRow, _>("volume", &key::volume(share, schema, name))
    }

    /// Volumes of one schema in order of their folded names, starting after the name `after`.
    pub fn volumes_of_schema(
        &self,
        share: Uuid,
        schema: &str,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<Volume>, ReadError> {
        let after = after.map(fold_name);
        let after = after.as_ref().map(String::as_bytes);
        let prefix = key::volumes_of_schema(share, schema);
        self.list::<VolumeRow, _>("volume", &prefix, after, max)
    }

    /// All volumes of a share in order of folded (schema, name), starting after the pair `after`.
    pub fn volumes(
        &self,
        share: Uuid,
        after: Option<(&str, &str)>,
        max: usize,
    ) -> Result<Vec<Volume>, ReadError> {
        let prefix = key::uuid(key::VOLUME, share);
        let after = after.map(|(schema, name)| key::volume(share, schema, name));
        let after = after.as_ref().map(|k| &k[prefix.len()..]);
        self.list::<VolumeRow, _>("volume", &prefix, after, max)
    }

    /// Where the volume with this id is; `None` if it is no longer shared.
    pub fn volume_by_id(&self, id: Uuid) -> Result<Option<SharedTableRef>, ReadError> {
        self.get::<TableIdRow, _>("volume id", &key::uuid(key::VOLUME_ID, id))
    }
}
