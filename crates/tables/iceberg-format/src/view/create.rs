use super::commit::updated;
use super::{ViewMetadata, ViewUpdate};
use crate::error::Error;
use crate::json::{Json, Object};
use crate::schema::Schema;
use crate::table::{read_properties, without_trailing_slash};
use crate::update::part;
use lakeport_types::TimestampMs;
use std::collections::BTreeMap;
use uuid::Uuid;

/// A `CreateViewRequest`.
#[derive(Clone, Debug)]
pub struct CreateView {
    /// Its name in its namespace.
    pub name: String,
    /// The requested view location.
    pub location: Option<String>,
    pub properties: BTreeMap<String, String>,
    schema: Schema,
    version: Object,
}

impl CreateView {
    pub fn parse(body: &[u8]) -> Result<Self, Error> {
        let mut json = Json::parse_request(body)?;
        Ok(Self {
            name: json.need::<&str>("name")?.to_owned(),
            location: json.find::<&str>("location")?.map(str::to_owned),
            properties: read_properties(&json)?,
            schema: part(&mut json, "schema", Schema::read)?,
            version: part(&mut json, "view-version", Ok)?,
        })
    }

    /// The first metadata of the view at `location`: one version, with the schema of the request. `uuid` must be new.
    pub fn metadata(
        &self,
        uuid: Uuid,
        location: &str,
        now: TimestampMs,
    ) -> Result<ViewMetadata, Error> {
        let mut version = self.version.clone();
        version.set("schema-id", Json::int(-1));
        version.set("version-id", Json::int(1));
        let empty = ViewMetadata {
            uuid,
            location: without_trailing_slash(location).to_owned(),
            schemas: Vec::new(),
            current_version_id: 0,
            versions: Vec::new(),
            version_log: Vec::new(),
            properties: self.properties.clone(),
            other: Object::default(),
        };
        let updates = [
            ViewUpdate::AddSchema(self.schema.clone()),
            ViewUpdate::AddVersion(version),
            ViewUpdate::SetCurrentVersion(-1),
        ];
        updated(&empty, &updates, now)
    }
}
