//! Completes a workbook that lacks the part which points to its main part. Scripts can omit it, but calamine requires it.

use super::unwritable;
use crate::import::problem::Problem;
use lakeport_table_read::LocalFile;
use std::io::{self, Cursor, Write};
use zip::ZipWriter;
use zip::result::ZipResult;
use zip::write::SimpleFileOptions;

pub(super) const RELATIONSHIPS_PATH: &str = "_rels/.rels";
const RELATIONSHIPS: &str = r#"<Relationships><Relationship Id="rId1" Target="xl/workbook.xml"
 Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/officeDocument"/></Relationships>"#;

/// A temporary copy with the usual relationships. It passes through memory, so the caller limits the file's size.
pub(super) fn with_relationships(file: &LocalFile) -> Result<LocalFile, Problem> {
    let bytes = append_relationships(file).map_err(Problem::damaged)?;
    let mut copy = LocalFile::anonymous(&std::env::temp_dir()).map_err(unwritable)?;
    copy.write_all(&bytes).map_err(unwritable)?;
    Ok(copy)
}

fn append_relationships(file: &LocalFile) -> ZipResult<Vec<u8>> {
    let mut bytes = Vec::new();
    io::copy(&mut file.reader(0), &mut bytes)?;
    let mut archive = ZipWriter::new_append(Cursor::new(bytes))?;
    archive.start_file(RELATIONSHIPS_PATH, SimpleFileOptions::default())?;
    archive.write_all(RELATIONSHIPS.as_bytes())?;
    Ok(archive.finish()?.into_inner())
}
