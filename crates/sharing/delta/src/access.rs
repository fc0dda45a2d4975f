//! The ways in which a recipient can reach a table's files: by URLs, or with credentials for its directory.

use lakeport_gateway::Directory;
use lakeport_metadata::control::SharedTable;
use serde::Serialize;

/// How a table can be read, as lists and its metadata say it.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Access {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) location: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    auxiliary_locations: Vec<String>,
    access_modes: &'static [&'static str],
}

impl Access {
    /// Where a table is stored is told only to recipients who may read it there.
    pub(crate) fn of(table: &SharedTable) -> Self {
        match Directory::of_table(table) {
            Some(directory) => Self {
                location: Some(directory.uri()),
                auxiliary_locations: directory.auxiliary,
                access_modes: &["url", "dir"],
            },
            None => {
                Self { location: None, auxiliary_locations: Vec::new(), access_modes: &["url"] }
            }
        }
    }
}
