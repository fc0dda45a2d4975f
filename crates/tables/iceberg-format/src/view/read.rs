use super::{VersionLogEntry, ViewMetadata, ViewVersion};
use crate::error::Error;
use crate::json::{Json, Object, objects, to_text};
use crate::limits::{LOG_MAX, VERSIONS_MAX};
use crate::schema::Schema;
use crate::snapshot::check_texts;
use crate::table::{read_properties, without_trailing_slash};
use serde::ser::{Serialize, SerializeMap, Serializer};
use std::collections::HashSet;
use std::sync::Arc;

/// The only version of the view format.
pub(super) const FORMAT_VERSION: i32 = 1;

impl ViewMetadata {
    /// Reads an uncompressed metadata file.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        let mut json = Json::parse_object(text)?;
        check_format_version(json.need("format-version")?)?;
        let view = Self {
            uuid: json.need("view-uuid")?,
            location: without_trailing_slash(json.need("location")?).to_owned(),
            schemas: json.take_list("schemas", VERSIONS_MAX, Schema::read)?,
            current_version_id: json.need("current-version-id")?,
            versions: json.take_list("versions", VERSIONS_MAX, ViewVersion::read)?,
            version_log: json.take_list("version-log", LOG_MAX, log_entry)?,
            properties: read_properties(&json)?,
            other: without_known(json),
        };
        view.check()?;
        Ok(view)
    }

    /// Reads the metadata file of a view that is being registered. It needs SQL representations, like a view that is
    /// created here.
    pub fn parse_foreign(text: &[u8]) -> Result<Self, Error> {
        let view = Self::parse(text)?;
        for (at, version) in view.versions.iter().enumerate() {
            let checked = check_queries(&version.json);
            checked.map_err(|e| e.within(format_args!("versions[{at}]")))?;
        }
        Ok(view)
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        let mut schemas = HashSet::new();
        if let Some(twice) = self.schemas.iter().find(|s| !schemas.insert(s.id())) {
            let reason = format!("duplicate id {}", twice.id());
            return Err(Error::invalid("schemas", reason));
        }
        let mut versions = HashSet::new();
        for version in &self.versions {
            let reason = if !versions.insert(version.id) {
                format!("duplicate id {}", version.id)
            } else if !schemas.contains(&version.schema_id) {
                format!("version {}: schema {} does not exist", version.id, version.schema_id)
            } else {
                continue;
            };
            return Err(Error::invalid("versions", reason));
        }
        if versions.contains(&self.current_version_id) {
            return Ok(());
        }
        let reason = format!("{} does not exist", self.current_version_id);
        Err(Error::invalid("current-version-id", reason))
    }

    /// The metadata file, uncompressed and without spaces.
    pub fn to_json(&self) -> String {
        to_text(self)
    }
}

/// The content of the metadata file. It works only with `serde_json`.
impl Serialize for ViewMetadata {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("view-uuid", &self.uuid)?;
        map.serialize_entry("format-version", &FORMAT_VERSION)?;
        map.serialize_entry("location", &self.location)?;
        map.serialize_entry("schemas", &objects(&self.schemas, |s| s.json()))?;
        map.serialize_entry("current-version-id", &self.current_version_id)?;
        map.serialize_entry("versions", &objects(&self.versions, |v| v.json()))?;
        map.serialize_entry("version-log", &objects(&self.version_log, |e| &e.json))?;
        map.serialize_entry("properties", &self.properties)?;
        for (name, value) in self.other.iter() {
            map.serialize_entry(name, value)?;
        }
        map.end()
    }
}

impl ViewVersion {
    pub(super) fn read(json: Object) -> Result<Self, Error> {
        if let Some(summary) = json.find::<&Object>("summary")? {
            check_texts(summary).map_err(|e| e.within("summary"))?;
        }
        json.need::<Vec<&Object>>("representations")?;
        json.need::<Vec<&str>>("default-namespace")?;
        json.find::<&str>("default-catalog")?;
        let version = Self {
            id: json.need("version-id")?,
            schema_id: json.need("schema-id")?,
            timestamp_ms: json.need("timestamp-ms")?,
            json: Arc::new(json),
        };
        let mut dialects = HashSet::new();
        let mut queries = version.queries().into_iter();
        match queries.find(|(dialect, _)| !dialects.insert(dialect.to_lowercase())) {
            None => Ok(version),
            Some((twice, _)) => {
                let reason = format!(
                    "Invalid view version: Cannot add multiple queries for dialect {twice}"
                );
                Err(Error::invalid("representations", reason))
            }
        }
    }
}

/// Checks that a version has a SQL representation, and that all representations are well-formed: a client can't use a
/// view without one, and does not load a view with one that it can't parse.
pub(super) fn check_queries(version: &Object) -> Result<(), Error> {
    const NAME: &str = "representations";
    let is_query = |representation: &Object| {
        let kind: &str = representation.need("type")?;
        let is_sql = kind.eq_ignore_ascii_case("sql");
        for name in ["sql", "dialect"].into_iter().filter(|_| is_sql) {
            if representation.need::<&str>(name)?.trim().is_empty() {
                return Err(Error::invalid(name, "is empty"));
            }
        }
        Ok(is_sql)
    };
    let found = version.list(NAME, VERSIONS_MAX, is_query)?;
    if found.contains(&true) {
        Ok(())
    } else {
        Err(Error::invalid(NAME, "a view needs a query: one of type \"sql\""))
    }
}

pub(super) fn check_format_version(version: i32) -> Result<(), Error> {
    if version == FORMAT_VERSION {
        return Ok(());
    }
    let reason =
        format!("{version} is not supported: the view format version must be {FORMAT_VERSION}");
    Err(Error::invalid("format-version", reason))
}

fn log_entry(json: Object) -> Result<VersionLogEntry, Error> {
    Ok(VersionLogEntry {
        timestamp_ms: json.need("timestamp-ms")?,
        version_id: json.need("version-id")?,
        json: Arc::new(json),
    })
}

fn without_known(mut json: Object) -> Object {
    for name in ["view-uuid", "format-version", "location", "current-version-id", "properties"] {
        json.take(name);
    }
    json
}
