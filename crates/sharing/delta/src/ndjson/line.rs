use super::facts::TableFacts;
use super::file::FileLines;
use super::{delta, parquet};
use crate::access::Access;
use crate::capabilities::{Capabilities, Format};
use crate::error::Error;
use crate::gate::protocol_for;
use lakeport_metadata::control::{TableSource, VersionOffset};
use lakeport_sharing_history::{Epoch, Label, ResolvedTable};
use lakeport_table_read::{
    FileAction, FileRow, TableMetadata, TableProtocol, TableRef, TableSnapshot,
};
use serde::Serialize;
use serde_json::{Map, Value};

/// The two first lines: protocol and metadata.
pub(crate) fn head_lines(
    snapshot: &TableSnapshot,
    facts: TableFacts,
    capabilities: &Capabilities,
    format: Format,
    table: &ResolvedTable,
) -> Result<Vec<u8>, Error> {
    let lines = StateLines::of(format, table);
    let mut out = Vec::new();
    let protocol = protocol_for(capabilities, &snapshot.protocol, &snapshot.schema_features());
    lines.protocol(&mut out, &protocol, None);
    lines.metadata(&mut out, &snapshot.metadata, facts)?;
    Ok(out)
}

/// Writes the lines that say what a table is.
pub(crate) struct StateLines {
    pub(crate) format: Format,
    /// Whether the table is shared with its history.
    with_history: bool,
    /// Such a table has a change data feed without a property that says so.
    is_iceberg: bool,
    /// `location` and `accessModes` of a table with directory access. Without them clients assume URLs.
    access: Map<String, Value>,
    epoch: Epoch,
    offset: VersionOffset,
}

impl StateLines {
    pub(crate) fn of(format: Format, table: &ResolvedTable) -> Self {
        let access = Some(Access::of(table)).filter(|access| access.location.is_some());
        Self {
            format,
            epoch: table.stream_epoch(),
            offset: table.offset,
            with_history: table.history,
            is_iceberg: matches!(table.source, TableSource::Uniform(_)),
            access: match serde_json::to_value(access) {
                Ok(Value::Object(fields)) => fields,
                _ => Map::new(),
            },
        }
    }

    /// `protocol`. Only clients that follow it through versions are told which one it is of.
    pub(crate) fn protocol(
        &self,
        out: &mut Vec<u8>,
        protocol: &TableProtocol,
        version: Option<u64>,
    ) {
        let version = version.map(|version| self.offset.to_recipient(version));
        match self.format {
            Format::Parquet => parquet::protocol(out),
            Format::Delta => delta::protocol(out, protocol, version),
        }
    }

    /// `metaData`
    pub(crate) fn metadata(
        &self,
        out: &mut Vec<u8>,
        metadata: &TableMetadata,
        facts: TableFacts,
    ) -> Result<(), Error> {
        let renamed =
            self.epoch.table_id(&metadata.id).map(|id| TableMetadata { id, ..metadata.clone() });
        let metadata = renamed.as_ref().unwrap_or(metadata);
        let facts = facts.for_recipient(self.offset);
        match self.format {
            Format::Parquet => {
                let has_feed = self.is_iceberg || metadata.is_on("delta.enableChangeDataFeed");
                parquet::metadata(out, metadata, self.with_history && has_feed, facts, &self.access)
            }
            Format::Delta => {
                delta::metadata(out, metadata, facts, &self.access);
                Ok(())
            }
        }
    }
}

/// The last line, for clients that asked for it.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EndStreamAction {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refresh_token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next_page_token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) min_url_expiration_timestamp: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error_message: Option<String>,
    /// Not in the protocol's text. The Spark connector retries by it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) http_status_error_code: Option<u16>,
}

impl EndStreamAction {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"endStreamAction\":");
        serde_json::to_writer(&mut *out, self).expect("memory takes everything");
        out.extend_from_slice(b"}\n");
    }
}

impl FileLines {
    /// Writes one line: of a file that a snapshot has, or of what a commit did with it. Refuses a
    /// file outside of the table, or one that this format would show wrongly.
    pub(crate) fn write(
        &self,
        out: &mut Vec<u8>,
        table: &TableRef,
        action: Option<FileAction>,
        row: &FileRow<'_>,
        label: Option<&Label>,
    ) -> Result<(), Error> {
        match self.format {
            Format::Parquet => parquet::file(out, self, table, action, row, label),
            Format::Delta => delta::file(out, self, table, action, row, label),
        }
    }
}
