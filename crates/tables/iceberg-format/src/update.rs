use crate::error::Error;
use crate::json::{Json, Object};
use crate::refs::SnapshotRef;
use crate::schema::Schema;
use crate::snapshot::{EncryptionKey, Snapshot, StatisticsFile, texts};
use uuid::Uuid;

/// A table update, as clients send it. An id of -1 means the one that was added last in the same commit.
#[derive(Clone, Debug, PartialEq)]
pub enum TableUpdate {
    AssignUuid(Uuid),
    UpgradeFormatVersion(i32),
    /// `add-schema`; the catalog may assign another `schema-id`.
    AddSchema(Schema),
    SetCurrentSchema(i32),
    /// `add-spec`: a partition spec whose fields may lack ids.
    AddPartitionSpec(Object),
    SetDefaultPartitionSpec(i32),
    AddSortOrder(Object),
    SetDefaultSortOrder(i32),
    AddSnapshot(Snapshot),
    /// `set-snapshot-ref`: the name of a branch or tag, and its new value.
    SetSnapshotRef(String, SnapshotRef),
    RemoveSnapshots(Vec<i64>),
    RemoveSnapshotRef(String),
    SetLocation(String),
    SetProperties(Vec<(String, String)>),
    RemoveProperties(Vec<String>),
    SetStatistics(StatisticsFile),
    /// `remove-statistics`, of a snapshot
    RemoveStatistics(i64),
    SetPartitionStatistics(StatisticsFile),
    /// `remove-partition-statistics`, of a snapshot
    RemovePartitionStatistics(i64),
    RemovePartitionSpecs(Vec<i32>),
    RemoveSchemas(Vec<i32>),
    AddEncryptionKey(EncryptionKey),
    RemoveEncryptionKey(String),
}

impl TableUpdate {
    pub(crate) fn read(mut json: Object) -> Result<Self, Error> {
        let json = &mut json;
        let action = text(json, "action")?;
        Ok(match action.to_ascii_lowercase().as_str() {
            "assign-uuid" => Self::AssignUuid(json.need("uuid")?),
            "upgrade-format-version" => Self::UpgradeFormatVersion(json.need("format-version")?),
            "add-schema" => Self::AddSchema(part(json, "schema", Schema::read)?),
            "set-current-schema" => Self::SetCurrentSchema(json.need("schema-id")?),
            "add-spec" => Self::AddPartitionSpec(part(json, "spec", Ok)?),
            "set-default-spec" => Self::SetDefaultPartitionSpec(json.need("spec-id")?),
            "add-sort-order" => Self::AddSortOrder(part(json, "sort-order", Ok)?),
            "set-default-sort-order" => Self::SetDefaultSortOrder(json.need("sort-order-id")?),
            "add-snapshot" => Self::AddSnapshot(part(json, "snapshot", Snapshot::read)?),
            "set-snapshot-ref" => {
                let name = text(json, "ref-name")?;
                Self::SetSnapshotRef(name, reference(std::mem::take(json))?)
            }
            "remove-snapshots" => Self::RemoveSnapshots(json.need("snapshot-ids")?),
            "remove-snapshot-ref" => Self::RemoveSnapshotRef(text(json, "ref-name")?),
            "set-location" => Self::SetLocation(text(json, "location")?),
            "set-properties" => Self::SetProperties(set_properties(json)?),
            "remove-properties" => Self::RemoveProperties(remove_properties(json)?),
            "set-statistics" => {
                Self::SetStatistics(part(json, "statistics", StatisticsFile::read)?)
            }
            "remove-statistics" => Self::RemoveStatistics(json.need("snapshot-id")?),
            "set-partition-statistics" => {
                let file = part(json, "partition-statistics", StatisticsFile::read)?;
                Self::SetPartitionStatistics(file)
            }
            "remove-partition-statistics" => {
                Self::RemovePartitionStatistics(json.need("snapshot-id")?)
            }
            "remove-partition-specs" => Self::RemovePartitionSpecs(json.need("spec-ids")?),
            "remove-schemas" => Self::RemoveSchemas(json.need("schema-ids")?),
            "add-encryption-key" => {
                Self::AddEncryptionKey(part(json, "encryption-key", EncryptionKey::read)?)
            }
            "remove-encryption-key" => Self::RemoveEncryptionKey(text(json, "key-id")?),
            _ => return Err(Error::UnknownAction { action }),
        })
    }

    /// The locations that this update adds to the metadata. A catalog checks that they belong to the table.
    pub fn locations(&self) -> Vec<&str> {
        match self {
            Self::SetLocation(location) => vec![location],
            Self::AddSnapshot(snapshot) => {
                let list = snapshot.manifest_list().into_iter();
                list.chain(snapshot.manifests()).collect()
            }
            Self::SetStatistics(file) | Self::SetPartitionStatistics(file) => vec![file.path()],
            Self::SetProperties(properties) => {
                let locations = properties.iter().filter(|(name, _)| is_location_property(name));
                locations.map(|(_, value)| value.as_str()).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Whether a property is a location for new files. Its value may be relative to the table location.
fn is_location_property(property: &str) -> bool {
    [
        "write.data.path",
        "write.metadata.path",
        "write.folder-storage.path",
        "write.object-storage.path",
    ]
    .contains(&property)
}

/// Takes the object out of a required field, and reads it.
pub(crate) fn part<T>(
    json: &mut Object,
    name: &str,
    read: impl Fn(Object) -> Result<T, Error>,
) -> Result<T, Error> {
    let object = json.take_object(name)?;
    let object = object.ok_or_else(|| Error::invalid(name, "missing: expected an object"))?;
    read(object).map_err(|e| e.within(name))
}

pub(crate) fn text(json: &Object, name: &str) -> Result<String, Error> {
    json.need::<&str>(name).map(str::to_owned)
}

/// A snapshot reference is stored as the update without `action` and `ref-name`.
fn reference(mut json: Object) -> Result<SnapshotRef, Error> {
    json.retain(|name, value| !["action", "ref-name"].contains(&name) && *value != Json::Null);
    SnapshotRef::read(json)
}

/// Early clients send `updated` and `removed`.
pub(crate) fn set_properties(json: &Object) -> Result<Vec<(String, String)>, Error> {
    let name = either(json, "updates", "updated");
    texts(json.need(name)?).map_err(|e| e.within(name))
}

pub(crate) fn remove_properties(json: &Object) -> Result<Vec<String>, Error> {
    let name = either(json, "removals", "removed");
    let removals: Vec<&str> = json.need(name)?;
    Ok(removals.into_iter().map(str::to_owned).collect())
}

fn either(json: &Object, name: &'static str, old_name: &'static str) -> &'static str {
    match json.get(name) {
        None if json.get(old_name).is_some() => old_name,
        _ => name,
    }
}
