//! The parts of a file line that both response formats have.

use super::facts::Versioned;
use super::json;
use crate::capabilities::Format;
use crate::error::Error;
use crate::sign::FileSigner;
use lakeport_metadata::control::VersionOffset;
use lakeport_sharing_history::Label;
use lakeport_table_read::{FileRow, TableRef};

pub(crate) struct FileLines {
    pub(crate) format: Format,
    pub(crate) versioned: Option<Versioned>,
    pub(crate) offset: VersionOffset,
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
            json::number(out, self.offset.to_recipient(versioned.version));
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
