//! Compares Lakeport's Avro code with `apache-avro`, on one Iceberg manifest.
//!
//! ```text
//! cargo run --release --manifest-path benches/Cargo.toml -p bench-avro
//! ```
//! Prints the CPU time of each, and then the cases in which their results differ.

use apache_avro::types::Value;
use apache_avro::{Codec, DeflateSettings, Reader, Schema, Writer};
use lakeport_iceberg_format::{
    ColumnFacts, FileError, ManifestFile, ManifestHead, ManifestReader, ManifestWriter, NewDataFile,
};
use rustix::time::{ClockId, clock_gettime};
use std::collections::HashSet;
use std::hint::black_box;
use std::io::Read;
use std::time::Duration;

const N_FILES: usize = 10_000;
const N_COLUMNS: i32 = 30;
const ROUNDS: usize = 5;
const BLOCK_BYTES: usize = 64 * 1024;
const SYNC: [u8; 16] = *b"0123456789abcdef";

fn data_file(n: i64) -> NewDataFile {
    let column = |id: i32| {
        let low = (n * 7_919 + i64::from(id) * 104_729) * 15_485_863 % 1_000_003;
        ColumnFacts {
            id,
            size: Some(100_000 + low % 50_000),
            n_values: Some(1_000_000 + n),
            n_nulls: Some(low % 3),
            n_nans: None,
            lower_bound: Some(low.to_le_bytes().to_vec()),
            upper_bound: Some((low * 31).to_le_bytes().to_vec()),
        }
    };
    NewDataFile {
        path: format!("s3://lake/sales/orders/data/{n:08}.parquet"),
        n_records: 1_000_000 + n,
        size: 100_000_000 + n,
        columns: (1..=N_COLUMNS).map(column).collect(),
        split_offsets: vec![4],
        sort_order_id: None,
    }
}

fn write_ours(files: &[NewDataFile]) -> Vec<u8> {
    let head = ManifestHead {
        format_version: 2,
        has_deletes: false,
        schema: "{}",
        schema_id: 0,
        spec_fields: "[]",
        spec_id: 0,
        partition_type: r#"{"type":"record","name":"r102","fields":[]}"#,
        snapshot_id: 7,
    };
    let mut writer = ManifestWriter::new(&head, SYNC).expect("the partition type is valid");
    for file in files {
        writer.add(file, &[], Some(1));
    }
    writer.finish(String::new(), 1).0
}

/// Writes values that are built already, without validating them.
fn write_theirs(schema: &Schema, entries: &[Value], codec: Codec) -> Vec<u8> {
    let builder = Writer::builder().schema(schema).writer(Vec::new()).codec(codec);
    let mut writer = builder.block_size(BLOCK_BYTES).marker(SYNC).build().expect("a valid schema");
    writer.add_user_metadata("format-version".to_owned(), "2").expect("no header yet");
    for entry in entries {
        writer.unvalidated_append_value_ref(entry).expect("the entry has this schema");
    }
    writer.into_inner().expect("memory can be written")
}

fn count_ours(manifest: &[u8]) -> Result<usize, FileError> {
    let mut reader = ManifestReader::open(manifest, &ManifestFile::without_list("m.avro"))?;
    let mut n_entries = 0;
    while let Some(entry) = reader.next_entry()? {
        black_box(entry);
        n_entries += 1;
    }
    Ok(n_entries)
}

fn count_theirs(manifest: &[u8]) -> Result<usize, apache_avro::Error> {
    Reader::new(manifest)?.try_fold(0, |n, entry| black_box(entry).map(|_| n + 1))
}

/// Prints the lowest CPU time of several rounds.
fn measure<T>(name: &str, work: impl Fn() -> T) {
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("not negative");
    let times = (0..ROUNDS).map(|_| {
        let start = now();
        black_box(work());
        now() - start
    });
    println!("{name:48} {:8.1} ms", times.min().unwrap_or_default().as_secs_f64() * 1e3);
}

fn compare_inflation(plain: &[u8], deflate: Codec) {
    let mut blocks: Vec<Vec<u8>> = plain.chunks(BLOCK_BYTES).map(<[u8]>::to_vec).collect();
    for block in &mut blocks {
        deflate.compress(block).expect("memory can be compressed");
    }
    measure("inflate only: Lakeport (flate2)", || {
        for block in &blocks {
            let mut out = Vec::new();
            flate2::read::DeflateDecoder::new(&block[..]).read_to_end(&mut out).expect("valid");
            black_box(out);
        }
    });
    measure("inflate only: apache-avro", || {
        for block in &blocks {
            deflate.decompress(black_box(&mut block.clone())).expect("valid");
        }
    });
}

fn compare_results(manifest: &[u8], schema: &Schema, deflate: Codec) {
    let ours: HashSet<_> = (0..100).map(|_| write_ours(&[])).collect();
    let theirs: HashSet<_> = (0..100).map(|_| write_theirs(schema, &[], deflate)).collect();
    println!(
        "distinct files from 100 equal writes: Lakeport {}, apache-avro {}",
        ours.len(),
        theirs.len()
    );

    let (header, blocks) = manifest.split_at(write_ours(&[]).len());
    // No records, in two bytes: an empty deflate stream.
    let with_empty_block = [header, b"\x00\x04\x03\x00", &SYNC, blocks].concat();
    // The first byte of a record count that has two.
    let truncated = [manifest, b"\x80"].concat();
    for (name, file) in [("after an empty block", with_empty_block), ("if truncated", truncated)] {
        let ours = count_ours(&file).map_err(|error| error.to_string());
        let theirs = count_theirs(&file).map_err(|error| error.to_string());
        println!("entries {name}: Lakeport {ours:?}, apache-avro {theirs:?}");
    }
}

fn main() {
    let files: Vec<NewDataFile> = (0..).take(N_FILES).map(data_file).collect();
    let manifest = write_ours(&files);
    let reader = Reader::new(&manifest[..]).expect("the manifest is valid Avro");
    let schema = reader.writer_schema().clone();
    let entries: Vec<Value> = reader.collect::<Result<_, _>>().expect("the entries are valid");
    let deflate = Codec::Deflate(DeflateSettings::default());
    println!("{N_FILES} files of {N_COLUMNS} columns, in {} bytes", manifest.len());

    measure("read: Lakeport", || assert_eq!(count_ours(&manifest).ok(), Some(N_FILES)));
    measure("read: apache-avro", || assert_eq!(count_theirs(&manifest).ok(), Some(N_FILES)));
    measure("write: Lakeport", || write_ours(&files));
    measure("write: apache-avro", || write_theirs(&schema, &entries, deflate));
    compare_inflation(&write_theirs(&schema, &entries, Codec::Null), deflate);
    compare_results(&manifest, &schema, deflate);
}
