use super::{delta, json, parquet};
use crate::capabilities::{Capabilities, Format};
use crate::directories::Access;
use crate::error::Error;
use crate::gate::protocol_for;
use crate::query::FileSigner;
use lakeport_diagnostics::clients::Quirk;
use lakeport_metadata::control::{Publications, TableSource};
use lakeport_share_rewrite::{Epoch, Label, ResolvedTable};
use lakeport_table_read::{
    At, FileAction, FileRow, TableMetadata, TableProtocol, TableRef, TableSnapshot,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// What file lines say about their version, for queries of a version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Versioned {
    pub(crate) version: u64,
    pub(crate) timestamp: Option<i64>,
}

impl Versioned {
    /// With the time of its publication instead of its commit.
    pub(crate) fn published(self, publications: &Publications) -> Self {
        let timestamp = self.timestamp.map(|time| publications.time_of(self.version, time));
        Self { timestamp, ..self }
    }
}

/// The optional numbers of a `metaData` line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableFacts {
    /// For requests that name a version or a timestamp.
    version: Option<u64>,
    size: Option<u64>,
    n_files: Option<u64>,
}

impl TableFacts {
    pub(crate) fn of_version(version: Option<u64>) -> Self {
        Self { version, size: None, n_files: None }
    }

    /// With the table's size if that is known. Spark's planner needs one, even a placeholder: without it, it fails in the
    /// delta format, and lists all files in the other.
    pub(crate) fn of(
        snapshot: &TableSnapshot,
        at: At,
        format: Format,
        capabilities: &Capabilities,
    ) -> Self {
        let totals = snapshot.known_totals();
        let known = totals.filter(|totals| !totals.is_unknown());
        let sized = known
            .or(totals
                .filter(|_| format == Format::Delta || capabilities.client.has(Quirk::NeedsSize)));
        Self {
            version: (at != At::Latest).then_some(snapshot.version),
            size: sized.map(|totals| totals.bytes),
            n_files: known.map(|totals| totals.n_files),
        }
    }

    pub(super) fn fields(self) -> impl Iterator<Item = (&'static str, u64)> {
        let fields = [("version", self.version), ("size", self.size), ("numFiles", self.n_files)];
        let fields = fields.into_iter();
        fields.filter_map(|(name, number)| Some((name, number?)))
    }
}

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
}

impl StateLines {
    pub(crate) fn of(format: Format, table: &ResolvedTable) -> Self {
        let access = Some(Access::of(table)).filter(|access| access.location.is_some());
        Self {
            format,
            epoch: table.stream_epoch(),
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

pub(crate) struct FileLines {
    pub(crate) format: Format,
    pub(crate) versioned: Option<Versioned>,
    pub(crate) urls: FileSigner,
    /// Whether the client misreads a large file that one commit removes and adds with another deletion vector.
    pub(crate) misreads_pairs: bool,
    /// Whether the files may have had rows that were erased since.
    pub(crate) omits_bounds: bool,
}

impl FileLines {
    pub(super) fn stats<'a>(&self, row: &'a FileRow<'_>) -> Option<std::borrow::Cow<'a, str>> {
        if !self.omits_bounds {
            return row.stats().map(Into::into);
        }
        let n_records =
            serde_json::from_str::<serde_json::Value>(row.stats()?).ok()?["numRecords"].as_u64()?;
        Some(format!(r#"{{"numRecords":{n_records}}}"#).into())
    }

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

    /// Appends the URL of a file, without quotes.
    pub(super) fn url(
        &self,
        out: &mut Vec<u8>,
        table: &TableRef,
        row: &FileRow<'_>,
    ) -> Result<(), Error> {
        if let Some(path) = row.rewritten_path() {
            self.urls.rewritten_url(out, path, table, row.source_path());
        } else if let Some((bucket, key)) = table.in_other_bucket(row.path()) {
            self.urls.url_in(out, bucket, &key);
        } else {
            self.urls.url(out, &table.resolve(row.path())?);
        }
        Ok(())
    }

    /// `,"version":…,"timestamp":…,"expirationTimestamp":…`
    pub(super) fn common(&self, out: &mut Vec<u8>) {
        if let Some(versioned) = self.versioned {
            out.extend_from_slice(b",\"version\":");
            json::number(out, versioned.version);
            if let Some(timestamp) = versioned.timestamp {
                out.extend_from_slice(b",\"timestamp\":");
                json::number(out, timestamp);
            }
        }
        out.extend_from_slice(b",\"expirationTimestamp\":");
        json::number(out, self.urls.expiry_ms());
    }
}

pub(super) fn file_id(out: &mut Vec<u8>, row: &FileRow<'_>, label: Option<&Label>) {
    match label {
        Some(label) => json::string(out, &label.id),
        None => stable_id(out, &[row.stable_path().as_bytes()]),
    }
}

/// A stable id: of the path as the log has it, or of a deletion vector's place.
pub(super) fn stable_id(out: &mut Vec<u8>, parts: &[&[u8]]) {
    // The input is gathered where the id will be: hashing it in one call is faster.
    let start = out.len();
    for part in parts {
        out.extend_from_slice(&(part.len() as u64).to_le_bytes());
        out.extend_from_slice(part);
    }
    let id = blake3::hash(&out[start..]);
    out.truncate(start);
    out.push(b'"');
    let digit = |n: u8| b"0123456789abcdef"[usize::from(n & 15)];
    let pairs: [[u8; 2]; 16] = std::array::from_fn(|n| {
        let byte = id.as_bytes()[n];
        [digit(byte >> 4), digit(byte)]
    });
    out.extend_from_slice(pairs.as_flattened());
    out.push(b'"');
}
