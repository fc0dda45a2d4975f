use crate::error::Error;
use crate::json::{FromJson, Json, Object};
use std::sync::Arc;

/// The snapshot fields of the specification.
const KNOWN: [&str; 11] = [
    "snapshot-id",
    "parent-snapshot-id",
    "sequence-number",
    "timestamp-ms",
    "manifest-list",
    "manifests",
    "summary",
    "schema-id",
    "first-row-id",
    "added-rows",
    "key-id",
];

/// Holds `parent-snapshot-id` where engines must not see it: see `TableMetadata::hide_expired_parents`.
const EXPIRED_PARENT: &str = "lakeport-expired-parent-id";

/// A snapshot: the state of a table's data at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Its id, unique in the table.
    pub id: i64,
    /// `parent-snapshot-id`. That snapshot may have expired.
    pub parent_id: Option<i64>,
    /// Its sequence number, which orders changes; 0 in format version 1.
    pub sequence_number: i64,
    /// When it was created, by the writer's clock, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// The schema that was current then.
    pub schema_id: Option<i32>,
    /// The first row id that it assigned. Since format version 3.
    pub first_row_id: Option<i64>,
    /// The upper bound of the number of row ids that it assigned. Since format version 3.
    pub added_rows: Option<i64>,
    json: Arc<Object>,
}

impl Snapshot {
    pub(crate) fn read(json: Object) -> Result<Self, Error> {
        if let Some(summary) = json.find::<&Object>("summary")? {
            check_texts(summary).map_err(|e| e.within("summary"))?;
        }
        if json.find::<Vec<&str>>("manifests")?.is_none() {
            json.need::<&str>("manifest-list")?;
        }
        json.find::<&str>("key-id")?;
        let parent_id = json.find::<i64>("parent-snapshot-id")?.or(json.find(EXPIRED_PARENT)?);
        Ok(Self {
            id: json.need("snapshot-id")?,
            // Some writers use -1 for none.
            parent_id: parent_id.filter(|id| *id != -1),
            sequence_number: json.find("sequence-number")?.unwrap_or(0),
            timestamp_ms: json.need("timestamp-ms")?,
            schema_id: json.find("schema-id")?,
            first_row_id: json.find("first-row-id")?,
            added_rows: json.find("added-rows")?,
            json: Arc::new(json),
        })
    }

    /// The location of its manifest list. Tables of format version 1 may have [`Self::manifests`] instead.
    pub fn manifest_list(&self) -> Option<&str> {
        self.text("manifest-list")
    }

    /// The locations of its manifests, if the metadata lists them itself.
    pub fn manifests(&self) -> Vec<&str> {
        let manifests = self.json.get("manifests");
        manifests.and_then(Vec::from_json).unwrap_or_default()
    }

    /// `append`, `replace`, `overwrite` or `delete`, as its writer chose. An `append` can still delete rows: see
    /// [`crate::deletes_nothing`].
    pub fn operation(&self) -> Option<&str> {
        self.summary("operation")
    }

    /// The snapshot with the operation `overwrite`.
    #[must_use]
    pub fn as_overwrite(&self) -> Self {
        let mut json = Object::clone(&self.json);
        if let Some(summary) = json.get_mut("summary").and_then(Json::as_object_mut) {
            summary.set("operation", Json::String("overwrite".into()));
        }
        Self { json: Arc::new(json), ..self.clone() }
    }

    /// An entry of its summary.
    pub fn summary(&self, name: &str) -> Option<&str> {
        self.json.get("summary")?.as_object()?.get(name)?.as_str()
    }

    /// Whether it has data files, according to its summary.
    pub(crate) fn has_files(&self) -> bool {
        self.summary("total-data-files") != Some("0")
    }

    /// Whether it may have data files that it did not add. After an overwrite of all rows, `total-data-files` equals
    /// `added-data-files`.
    pub(crate) fn has_earlier_files(&self) -> bool {
        let added = self.summary("added-data-files").unwrap_or("0");
        self.summary("total-data-files") != Some(added)
    }

    /// The encryption key of its manifest list.
    pub fn key_id(&self) -> Option<&str> {
        self.text("key-id")
    }

    /// The snapshot as it is stored.
    pub fn json(&self) -> &Object {
        &self.json
    }

    /// The snapshot with what readers need of it: see [`crate::TableMetadata::for_readers`].
    #[must_use]
    pub fn for_readers(&self) -> Self {
        let mut json = Object::clone(&self.json);
        if let Some((_, parent)) = json.take(EXPIRED_PARENT).zip(self.parent_id) {
            json.set("parent-snapshot-id", Json::int(parent));
        }
        json.retain(|name, _| KNOWN.contains(&name));
        if let Some(summary) = json.get_mut("summary").and_then(Json::as_object_mut) {
            summary.retain(|name, value| name == "operation" || is_count(name, value));
        }
        Self { json: Arc::new(json), ..self.clone() }
    }

    /// The snapshot as tables of format version 1 store it.
    pub(crate) fn without_sequence_number(&self) -> Result<Self, Error> {
        let mut json = Object::clone(&self.json);
        json.take("sequence-number");
        Self::read(json)
    }

    /// Makes engines take it for the first snapshot. [`Self::parent_id`] stays.
    pub(crate) fn hide_parent(&mut self) {
        let json = Arc::make_mut(&mut self.json);
        json.take("parent-snapshot-id");
        if let Some(parent) = self.parent_id {
            json.set(EXPIRED_PARENT, Json::int(parent));
        }
    }

    /// The same snapshot with another `schema-id`.
    pub(crate) fn with_schema_id(&self, id: i32) -> Self {
        let mut json = Object::clone(&self.json);
        json.set("schema-id", Json::int(id));
        Self { schema_id: Some(id), json: Arc::new(json), ..self.clone() }
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.json.get(name)?.as_str()
    }
}

/// Whether a summary entry counts files, rows or bytes. Engines also record user names and query ids there.
fn is_count(name: &str, value: &Json) -> bool {
    let kinds = ["added-", "deleted-", "removed-", "total-", "changed-"];
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    kinds.iter().any(|kind| name.starts_with(kind)) && value.as_str().is_some_and(is_number)
}

/// The table statistics file or partition statistics file of one snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatisticsFile {
    /// The snapshot it describes.
    pub snapshot_id: i64,
    json: Arc<Object>,
}

impl StatisticsFile {
    pub(crate) fn read(json: Object) -> Result<Self, Error> {
        json.need::<&str>("statistics-path")?;
        json.need::<i64>("file-size-in-bytes")?;
        Ok(Self { snapshot_id: json.need("snapshot-id")?, json: Arc::new(json) })
    }

    pub fn path(&self) -> &str {
        let path = self.json.get("statistics-path");
        path.and_then(Json::as_str).unwrap_or_default()
    }

    /// The entry as it is stored.
    pub fn json(&self) -> &Object {
        &self.json
    }
}

/// An entry of `encryption-keys`: a wrapped key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptionKey {
    pub id: Box<str>,
    /// `encrypted-by-id`: the key that wraps it, if that is one of the table's too.
    pub encrypted_by: Option<Box<str>>,
    json: Arc<Object>,
}

impl EncryptionKey {
    pub(crate) fn read(json: Object) -> Result<Self, Error> {
        json.need::<&str>("encrypted-key-metadata")?;
        Ok(Self {
            id: json.need::<&str>("key-id")?.into(),
            encrypted_by: json.find::<&str>("encrypted-by-id")?.map(Into::into),
            json: Arc::new(json),
        })
    }

    /// The key as it is stored.
    pub fn json(&self) -> &Object {
        &self.json
    }
}

/// Checks that all values of an object are strings.
pub(crate) fn check_texts(object: &Object) -> Result<(), Error> {
    match object.iter().find(|(_, value)| value.as_str().is_none()) {
        None => Ok(()),
        Some((name, _)) => Err(Error::invalid(name, "expected a string")),
    }
}

/// Reads an object whose values are all strings.
pub(crate) fn texts(object: &Object) -> Result<Vec<(String, String)>, Error> {
    let text = |(name, value): (&str, &Json)| match value.as_str() {
        Some(value) => Ok((name.to_owned(), value.to_owned())),
        None => Err(Error::invalid(name, "expected a string")),
    };
    object.iter().map(text).collect()
}
