//! Avro files, read as Iceberg manifests and manifest lists.

use crate::Target;
use lakeport_iceberg_format::{
    ColumnFacts, FileError, ManifestFile, ManifestHead, ManifestList, ManifestReader,
    ManifestWriter, NewDataFile, read_listed_manifests,
};
use std::io::Read;

pub(crate) const TARGET: Target = Target { name: "avro", run, seeds };

const SYNC: [u8; 16] = *b"0123456789abcdef";
const PARTITION: &str = r#"{"type":"record","name":"r102","fields":[{"name":"p","type":["null","string"],"field-id":1000}]}"#;

fn run(input: &[u8]) -> bool {
    read_manifest(input).is_ok() | read_listed_manifests(input, 10_000).is_ok()
}

fn read_manifest(input: &[u8]) -> Result<(), FileError> {
    let mut reader = ManifestReader::open(input, &ManifestFile::without_list("m.avro"))?;
    reader.partition_type().ok();
    while let Some(entry) = reader.next_entry()? {
        entry.file.partition()?.values();
    }
    Ok(())
}

fn seeds() -> Vec<Vec<u8>> {
    let files = (1..=3).flat_map(manifest_and_list);
    files.flat_map(|file| [uncompressed(&file), file]).collect()
}

fn manifest_and_list(format_version: u8) -> [Vec<u8>; 2] {
    let head = ManifestHead {
        format_version,
        has_deletes: false,
        schema: r#"{"type":"struct","fields":[{"id":1,"name":"p","required":false,"type":"string"}]}"#,
        schema_id: 0,
        spec_fields: r#"[{"source-id":1,"field-id":1000,"name":"p","transform":"identity"}]"#,
        spec_id: 0,
        partition_type: PARTITION,
        snapshot_id: 7,
    };
    let file = NewDataFile {
        path: "s3://b/t/data/1.parquet".to_owned(),
        n_records: 3,
        size: 100,
        columns: vec![ColumnFacts {
            id: 1,
            n_values: Some(3),
            n_nulls: Some(0),
            ..ColumnFacts::default()
        }],
        split_offsets: vec![4],
        sort_order_id: None,
    };
    let mut writer = ManifestWriter::new(&head, SYNC).expect("the partition type is valid");
    // The second branch of the union, and the string "a".
    writer.add(&file, b"\x02\x02a", Some(1));
    let (manifest, listed) = writer.finish("s3://b/t/metadata/m.avro".to_owned(), 1);
    let list = ManifestList { format_version, snapshot_id: 7, parent_id: None, sequence_number: 1 };
    let list = list.write(&[listed], SYNC).expect("the manifest has counts");
    [manifest, list]
}

/// A file of one record without compression, so that mutations reach the record decoder.
fn uncompressed(file: &[u8]) -> Vec<u8> {
    let find = |part: &[u8]| {
        let found = file.windows(part.len()).position(|window| window == part);
        found.expect("the writer's header has it")
    };
    let codec = find(b"\x0edeflate");
    let block = find(&SYNC) + SYNC.len();
    let size_len = 1 + file[block + 1..].iter().take_while(|b| **b >= 0x80).count();
    let mut record = Vec::new();
    flate2::read::DeflateDecoder::new(&file[block + 1 + size_len..])
        .read_to_end(&mut record)
        .expect("the writer's block is valid");
    let [low, high] = u16::try_from(record.len() * 2)
        .map(|size| [size & 0x7f | 0x80, size >> 7].map(|part| part.to_le_bytes()[0]))
        .expect("the record is small");
    let header = [&file[..codec], b"\x08null", &file[codec + 8..=block]].concat();
    [&header[..], &[low, high], &record, &SYNC].concat()
}
