//! Repairs the packaging mistakes of scripts that write workbooks, which calamine refuses although the content is intact.

use super::markup::{Part, WORKBOOK_PATH, WORKBOOK_RELATIONSHIPS_PATH, attribute, index_of};
use super::{FILE_BYTES_MAX, FileReader, unwritable};
use crate::problem::Problem;
use lakeport_table_read::LocalFile;
use std::collections::BTreeMap;
use std::io::{Cursor, Write};
use zip::result::{ZipError, ZipResult};
use zip::write::SimpleFileOptions;
use zip::{ZipArchive, ZipReadOptions, ZipWriter};

const RELATIONSHIPS_PATH: &str = "_rels/.rels";
const RELATIONSHIPS: &str = r#"<Relationships><Relationship Id="rId1" Target="xl/workbook.xml"
 Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/officeDocument"/></Relationships>"#;

type Archive = ZipArchive<FileReader>;

/// A repaired temporary copy, or `None` if the file needs no repair or is not a workbook.
pub(super) fn repaired(file: &LocalFile) -> Result<Option<LocalFile>, Problem> {
    let archive = Archive::new(file.reader(0)).ok();
    let Some(mut archive) = archive.filter(|archive| index_of(archive, WORKBOOK_PATH).is_some())
    else {
        return Ok(None);
    };
    let renames = misplaced_sheets(&mut archive)?;
    let has_relationships = index_of(&archive, RELATIONSHIPS_PATH).is_some();
    if has_relationships && renames.is_empty() && has_consistent_headers(&mut archive) {
        return Ok(None);
    }
    let bytes = rewrite(&mut archive, &renames, has_relationships).map_err(Problem::damaged)?;
    let mut copy = LocalFile::anonymous(&std::env::temp_dir()).map_err(unwritable)?;
    copy.write_all(&bytes).map_err(unwritable)?;
    Ok(Some(copy))
}

fn has_consistent_headers(archive: &mut Archive) -> bool {
    let strict = || ZipReadOptions::new().enforce_header_consistency(true);
    (0..archive.len()).all(|index| archive.by_index_with_options(index, strict()).is_ok())
}

/// The sheets whose absolute path lacks its leading slash, by index, with the path where calamine looks for each.
fn misplaced_sheets(archive: &mut Archive) -> Result<BTreeMap<usize, String>, Problem> {
    let mut targets = Vec::new();
    let n_parts = archive.len();
    Part::open(archive, WORKBOOK_RELATIONSHIPS_PATH)?.read_through("Relationships", |_, tag| {
        if attribute::<String>(tag, "Type").is_some_and(|kind| kind.ends_with("/worksheet"))
            && let Some(target) = attribute::<String>(tag, "Target")
            && target.starts_with("xl/")
            && targets.len() < n_parts
        {
            targets.push(target);
        }
    })?;
    let rename = |target: String| Some((index_of(archive, &target)?, format!("xl/{target}")));
    Ok(targets.into_iter().filter_map(rename).collect())
}

/// Copies the compressed parts with the central directory's checksums, so damaged content is still detected.
fn rewrite(
    archive: &mut Archive,
    renames: &BTreeMap<usize, String>,
    has_relationships: bool,
) -> ZipResult<Vec<u8>> {
    let mut copy = ZipWriter::new(Cursor::new(Vec::new()));
    let mut size = 0_u64;
    for index in 0..archive.len() {
        let part = archive.by_index_raw(index)?;
        size = size.saturating_add(part.compressed_size());
        if size > FILE_BYTES_MAX {
            return Err(ZipError::InvalidArchive("its parts are larger than the file".into()));
        }
        match renames.get(&index) {
            Some(path) => copy.raw_copy_file_rename(part, path)?,
            None => copy.raw_copy_file(part)?,
        }
    }
    if !has_relationships {
        copy.start_file(RELATIONSHIPS_PATH, SimpleFileOptions::default())?;
        copy.write_all(RELATIONSHIPS.as_bytes())?;
    }
    Ok(copy.finish()?.into_inner())
}
