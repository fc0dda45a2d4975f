//! Views: their metadata, and commits to them.

mod commit;
mod create;
mod draft;
mod read;
mod request;

pub use commit::{CommittedView, commit_view};
pub use create::CreateView;
pub use request::{ViewCommit, ViewRequirement, ViewUpdate};

use crate::json::{Json, Object};
use crate::schema::Schema;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The content of a view metadata file. As with tables, every part keeps the JSON that it came from, and a value of
/// this type is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewMetadata {
    pub(crate) uuid: Uuid,
    pub(crate) location: String,
    pub(crate) schemas: Vec<Schema>,
    pub(crate) current_version_id: i32,
    pub(crate) versions: Vec<ViewVersion>,
    pub(crate) version_log: Vec<VersionLogEntry>,
    pub(crate) properties: BTreeMap<String, String>,
    /// Unknown fields.
    pub(crate) other: Object,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewVersion {
    /// Its id, unique in the view.
    pub id: i32,
    /// The schema of its rows.
    pub schema_id: i32,
    /// When it was created, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    pub(crate) json: Arc<Object>,
}

/// An entry of the version log: a change of the current version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionLogEntry {
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    pub version_id: i32,
    pub(crate) json: Arc<Object>,
}

impl ViewMetadata {
    pub fn uuid(&self) -> Uuid {
        self.uuid
    }

    /// The view location, without a trailing slash.
    pub fn location(&self) -> &str {
        &self.location
    }

    pub fn schemas(&self) -> &[Schema] {
        &self.schemas
    }

    /// The retained versions.
    pub fn versions(&self) -> &[ViewVersion] {
        &self.versions
    }

    pub fn current_version(&self) -> &ViewVersion {
        let current = self.versions.iter().find(|v| v.id == self.current_version_id);
        current.expect("the current version is checked when metadata is made")
    }

    /// The version log, oldest first.
    pub fn version_log(&self) -> &[VersionLogEntry] {
        &self.version_log
    }

    pub fn properties(&self) -> &BTreeMap<String, String> {
        &self.properties
    }
}

impl ViewVersion {
    /// The dialect and query of each SQL representation.
    pub fn queries(&self) -> Vec<(&str, &str)> {
        let Some(Json::Array(representations)) = self.json.get("representations") else {
            return Vec::new();
        };
        representations.iter().filter_map(sql_query).collect()
    }

    /// The version as it is stored.
    pub fn json(&self) -> &Object {
        &self.json
    }
}

impl VersionLogEntry {
    pub(crate) fn new(timestamp_ms: i64, version_id: i32) -> Self {
        let json =
            [("timestamp-ms", Json::int(timestamp_ms)), ("version-id", Json::int(version_id))];
        Self { timestamp_ms, version_id, json: Arc::new(json.into()) }
    }
}

/// Dialect and query of a representation, if it is SQL.
fn sql_query(representation: &Json) -> Option<(&str, &str)> {
    let representation = representation.as_object()?;
    let text = |name| representation.get(name).and_then(Json::as_str);
    let is_sql = text("type")?.eq_ignore_ascii_case("sql");
    is_sql.then_some((text("dialect")?, text("sql")?))
}
