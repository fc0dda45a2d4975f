//! The table that a user reads, and how records name a table.

use super::trace::CURRENT;
use lakeport_metadata::control::{ControlView, ReadError, TableSource, entry_path};
use lakeport_proto::control::EntryRow;
use std::sync::Arc;
use uuid::Uuid;

/// A table, or the folder of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// `s3://BUCKET/PATH`, or the present `WAREHOUSE/NAMESPACE/TABLE`.
    pub name: String,
    /// Its UUID in the catalog.
    pub id: Option<String>,
    /// `s3://BUCKET/PATH`; `None` for an Iceberg table that was dropped.
    pub location: Option<String>,
}

impl Source {
    /// A volume, or a Delta table that has no name.
    pub fn folder(bucket: &str, path: &str) -> Self {
        let name = Self::normalised(&format!("s3://{bucket}/{path}"));
        Self { location: Some(name.clone()), name, id: None }
    }

    pub fn of_entry(warehouse: &str, entry: &EntryRow) -> Self {
        Self {
            name: entry_path(warehouse, entry),
            id: Uuid::from_slice(&entry.uuid).ok().map(|id| id.to_string()),
            location: entry.facts.as_ref().map(|facts| Self::normalised(&facts.location)),
        }
    }

    /// Names a Delta table by its location, so that registering it is no change of a share.
    pub fn of_table(view: &ControlView, table: &TableSource) -> Result<Self, ReadError> {
        match table {
            TableSource::Delta { bucket, location, .. } => Ok(Self::folder(bucket, location)),
            TableSource::Uniform(shared) => Ok(match view.shared_entry(shared)? {
                Some((warehouse, entry)) => Self::of_entry(&warehouse.name, &entry),
                None => Self {
                    name: shared.to_string(),
                    id: shared.uuid.map(|id| id.to_string()),
                    location: None,
                },
            }),
        }
    }

    /// As [`Self::of_table`], with the name of a Delta table that has one.
    pub fn named(view: &ControlView, table: &TableSource) -> Result<Self, ReadError> {
        match view.entry_behind(table)? {
            Some((warehouse, entry)) => Ok(Self::of_entry(&warehouse.name, &entry)),
            None => Self::of_table(view, table),
        }
    }

    /// Returns a name or a location without a trailing slash, and with the scheme `s3`.
    pub fn normalised(text: &str) -> String {
        let text = text.trim().trim_end_matches('/');
        match text.split_once("://") {
            Some(("s3a" | "s3n", rest)) => format!("s3://{rest}"),
            _ => text.to_owned(),
        }
    }
}

/// The way in which a user reads a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Through {
    /// A catalog returned its metadata, without credentials.
    Load,
    /// A catalog issued credentials for its files.
    Credentials,
    /// The server returned some of its rows.
    Preview,
    /// An S3 request read one of its files.
    Files,
}

impl Through {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Load => "load",
            Self::Credentials => "credentials",
            Self::Preview => "preview",
            Self::Files => "files",
        }
    }
}

#[derive(Clone, Debug)]
pub struct TableRead {
    pub source: Arc<Source>,
    pub through: Through,
    /// The ID of an Iceberg table's schema. A load of another schema is recorded again.
    pub schema_id: i32,
}

/// Notes that the request reads a table of the catalog, if it succeeds. A user's repeats within the hour are not recorded.
/// Returns whether this request will be, and so whether to call [`super::columns`].
pub fn table_read(through: Through, warehouse: &str, entry: &EntryRow) -> bool {
    let schema_id = entry.facts.as_ref().map_or(0, |facts| facts.current_schema_id);
    let source = Arc::new(Source::of_entry(warehouse, entry));
    note_read(TableRead { source, through, schema_id })
}

/// As [`table_read`], for a table that may have no name.
pub fn source_read(through: Through, view: &ControlView, table: &TableSource) -> bool {
    let source = Source::named(view, table).unwrap_or_else(|_| Source {
        name: match table {
            TableSource::Uniform(source) => source.to_string(),
            TableSource::Delta { .. } => table.folder().unwrap_or_default(),
        },
        id: None,
        location: table.folder(),
    });
    note_read(TableRead { source: Arc::new(source), through, schema_id: 0 })
}

fn note_read(read: TableRead) -> bool {
    CURRENT.try_with(|trace| trace.note_read(read)).unwrap_or(false)
}
