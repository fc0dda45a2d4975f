//! Writes deleted rows as position delete files, or as deletion vectors in Puffin files.

use super::DeleteSurvey;
use crate::iceberg_rewrite::RewriteOptions;
use crate::iceberg_rewrite::deleted::{deleted_rows, target_of};
use crate::{FileIo, FileWriter, NewDeletes, WriteError, WriteSpec};
use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema};
use lakeport_iceberg_format::{ColumnFacts, DeletedAs, DeletedRows, NewDataFile};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{DeleteReader, Files};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use serde_json::json;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Precedes the extension in the name of each new file. The catalog recognises them by it.
pub const CONVERTED_DELETES: &str = "-converted-deletes.";

/// The reserved field ids of `file_path` and `pos` in position delete files, and of `_pos`.
const PATH_COLUMN: i32 = 2_147_483_546;
const POSITION_COLUMN: i32 = 2_147_483_545;
const ROW_POSITION: i32 = 2_147_483_645;

const PUFFIN_MAGIC: &[u8] = b"PFA1";

/// Positions that are encoded at once, each with a copy of the data file's path.
const BATCH_ROWS: usize = 8_192;

/// The results for some data files, which are named by their indexes in the survey.
#[derive(Debug, Default)]
pub struct Converted {
    /// Files with new deletes, which replace all their old ones.
    pub new: Vec<(usize, NewDeletes)>,
    /// Files that have no deleted rows beyond those in their own vector or position delete file.
    pub unchanged: HashSet<usize>,
    /// Files whose deleted rows can't be determined, and why.
    pub left: Vec<(usize, Error)>,
}

pub(super) fn convert(
    files: &Files,
    survey: &DeleteSurvey,
    wanted: &[usize],
    options: &RewriteOptions,
    reader: &DeleteReader,
    store: &FileIo,
) -> Result<Converted, Error> {
    let data = &*survey.data;
    let spec = WriteSpec::iceberg(&data.table)?;
    let mut done = Converted::default();
    let mut changed = Vec::new();
    for (&at, rows) in wanted.iter().zip(deleted_rows(files, data, wanted, reader)?) {
        let file = &data.files[at];
        match rows {
            Err(why) => done.left.push((at, why)),
            Ok(_) if survey.duplicates.contains(&file.uri) => {
                let what = "the table lists it twice; remove one entry with an engine".to_owned();
                done.left.push((at, Error::Unsupported { what }));
            }
            Ok(mut rows) => {
                let own = survey.own_deletes(at)?;
                let target = target_of(file);
                let mut own = reader.by_position(files, &target, &own)?;
                own.truncate(file.n_records);
                rows.truncate(file.n_records);
                if rows.len() == own.len() {
                    done.unchanged.insert(at);
                } else {
                    changed.push((at, rows));
                }
            }
        }
    }
    for (at, rows) in changed {
        let uri = &*data.files[at].uri;
        let (bytes, vector, extension) = if data.table.format_version() >= 3 {
            let (bytes, blob) = puffin_file(uri, &rows);
            (bytes, Some(blob), "puffin")
        } else {
            (position_file(&WriteSpec::iceberg_deletes(&data.table)?, uri, &rows)?, None, "parquet")
        };
        let name = format!("{}-{at:05}{CONVERTED_DELETES}{extension}", options.name);
        let file = NewDataFile {
            path: format!("{}/{}", options.folder, spec.path_in(&options.folder, "", &name)),
            n_records: rows.len().cast_signed(),
            size: (bytes.len() as u64).cast_signed(),
            // Readers that ignore `referenced_data_file` find the data file by these equal bounds.
            columns: vec![ColumnFacts {
                id: PATH_COLUMN,
                lower_bound: Some(uri.into()),
                upper_bound: Some(uri.into()),
                ..ColumnFacts::default()
            }],
            ..NewDataFile::default()
        };
        let write = store.write(&file.path, bytes.into());
        files.handle.block_on(lakeport_env::Priority::Background.scope(write))?;
        let partition = survey.partitions[at].clone();
        done.new.push((at, NewDeletes { file, vector, data_file: uri.into(), partition }));
    }
    Ok(done)
}

fn position_file(spec: &WriteSpec, uri: &str, rows: &DeletedRows) -> Result<Vec<u8>, WriteError> {
    let field = |name: &str, kind, id: i32| {
        let id = HashMap::from([(PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_string())]);
        Field::new(name, kind, false).with_metadata(id)
    };
    let schema = Arc::new(Schema::new(vec![
        field("file_path", DataType::Utf8, PATH_COLUMN),
        field("pos", DataType::Int64, POSITION_COLUMN),
    ]));
    let mut file = FileWriter::new(spec, &schema, None, Vec::new())?;
    let mut rest = rows.iter().map(u64::cast_signed).peekable();
    while rest.peek().is_some() {
        let positions: Vec<i64> = rest.by_ref().take(BATCH_ROWS).collect();
        let paths = StringArray::from(vec![uri; positions.len()]);
        let columns: Vec<ArrayRef> = vec![Arc::new(paths), Arc::new(Int64Array::from(positions))];
        file.write(&RecordBatch::try_new(Arc::clone(&schema), columns)?)?;
    }
    file.finish()?;
    Ok(std::mem::take(file.sink()))
}

/// Returns a Puffin file with the vector of one data file, and where that is. Vectors don't share a
/// file, because DuckDB 1.5 drops all vectors of a file from the table when it replaces one.
fn puffin_file(uri: &str, rows: &DeletedRows) -> (Vec<u8>, DeletedAs) {
    let blob = rows.to_blob();
    let place = DeletedAs { offset: PUFFIN_MAGIC.len() as u64, len: blob.len() as u64 };
    // The specification asks for -1, because the manifest has the snapshot and its number.
    let described = json!({
        "type": "deletion-vector-v1",
        "fields": [ROW_POSITION],
        "snapshot-id": -1,
        "sequence-number": -1,
        "offset": place.offset,
        "length": place.len,
        "properties": {"referenced-data-file": uri, "cardinality": rows.len().to_string()},
    });
    let footer =
        json!({"blobs": [described], "properties": {"created-by": "Lakeport"}}).to_string();
    let len = i32::try_from(footer.len()).expect("the length of a key is limited").to_le_bytes();
    let flags = [0_u8; 4];
    let parts: [&[u8]; 7] =
        [PUFFIN_MAGIC, &blob, PUFFIN_MAGIC, footer.as_bytes(), &len, &flags, PUFFIN_MAGIC];
    (parts.concat(), place)
}
