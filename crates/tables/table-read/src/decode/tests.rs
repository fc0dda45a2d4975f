use super::meter::BATCH_BYTES_MAX;
use super::page_size::{BATCH_BYTES, DataPage, Dictionary};
use super::*;
use arrow::array::{
    Array, ArrayRef, AsArray, DictionaryArray, Int32Array, Int64Array, ListArray, RecordBatch,
    StringArray,
};
use arrow::buffer::OffsetBuffer;
use arrow::compute::concat_batches;
use arrow::datatypes::{Field, Int64Type};
use bytes::Bytes;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::arrow::{ArrowWriter, ProjectionMask};
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::data_type::ByteArrayType;
use parquet::file::properties::{WriterProperties, WriterPropertiesBuilder, WriterVersion};
use std::ops::Range;
use std::sync::Arc;

fn write(columns: Vec<ArrayRef>, properties: WriterPropertiesBuilder) -> Bytes {
    let named = columns.into_iter().enumerate().map(|(at, column)| (format!("c{at}"), column));
    let rows = RecordBatch::try_from_iter(named).unwrap();
    #[expect(clippy::disallowed_methods, reason = "imitates another writer")]
    let mut writer =
        ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties.build())).unwrap();
    writer.write(&rows).unwrap();
    writer.into_inner().unwrap().into()
}

fn batches(file: &Bytes) -> Batches {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let metadata = open_parquet(file, options).unwrap();
    Batches::new(file.clone(), &metadata, &ProjectionMask::all()).unwrap()
}

fn ids(rows: Range<i64>) -> ArrayRef {
    Arc::new(Int64Array::from_iter_values(rows))
}

fn lists(values: ArrayRef, lengths: impl IntoIterator<Item = usize>) -> ArrayRef {
    let field = Arc::new(Field::new_list_field(values.data_type().clone(), true));
    Arc::new(ListArray::new(field, OffsetBuffer::from_lengths(lengths), values, None))
}

/// Each encoding of byte arrays, in both versions of data pages.
fn encodings() -> impl Iterator<Item = WriterPropertiesBuilder> {
    [WriterVersion::PARQUET_1_0, WriterVersion::PARQUET_2_0].into_iter().flat_map(|version| {
        let base = WriterProperties::builder().set_writer_version(version);
        let others =
            [Encoding::PLAIN, Encoding::DELTA_LENGTH_BYTE_ARRAY, Encoding::DELTA_BYTE_ARRAY];
        let others =
            others.map(|kind| base.clone().set_dictionary_enabled(false).set_encoding(kind));
        others.into_iter().chain([base])
    })
}

/// A footer without rows, whose one column has a path of so many names. `row_groups` is the header of their list.
fn nested_footer(depth: usize, name: &[u8], row_groups: &[u8]) -> Vec<u8> {
    let varint = |n: usize| [n | 0x80, n >> 7 | 0x80, n >> 14].map(|part| part.to_le_bytes()[0]);
    let group = [b"\x35\x02\x18", &varint(name.len())[..], name, b"\x15\x02\x00"].concat();
    let parts: [&[u8]; 7] = [
        b"\x15\x02\x19\xfc",
        &varint(depth + 1),
        b"\x48\x01m\x15\x02\x00",
        &group.repeat(depth - 1),
        b"\x15\x04\x25\x02\x18\x02id\x00\x16\x00\x19",
        row_groups,
        b"\x00",
    ];
    parts.concat()
}

#[test]
fn the_deepest_schema_fits_a_small_stack_and_a_deeper_one_is_refused() {
    let deepest = nested_footer(144, b"s", b"\x0c");
    let len = u32::try_from(deepest.len()).unwrap().to_le_bytes();
    let file = Bytes::from([b"PAR1", &deepest[..], &len, b"PAR1"].concat());
    let small = std::thread::Builder::new().stack_size(1 << 20);
    assert_eq!(small.spawn(move || batches(&file).count()).unwrap().join().unwrap(), 0);
    for depth in [145, 100_000] {
        let footer = nested_footer(depth, b"s", b"\x0c");
        for error in [decode_footer(&footer).unwrap_err(), decode_schema(&footer).unwrap_err()] {
            assert!(error.to_string().contains("nested more than 144"), "{error}");
        }
    }
}

#[test]
fn a_footer_is_refused_for_the_memory_that_it_asks_for() {
    let error = decode_footer(&nested_footer(1, b"s", b"\xfc\xff\xff\xff\x7f")).unwrap_err();
    assert!(error.to_string().contains("268435455 row groups"), "{error}");
    let error = decode_schema(&nested_footer(70, &[b's'; 1 << 20], b"\x0c")).unwrap_err();
    assert!(error.to_string().contains("paths of its columns"), "{error}");
}

#[test]
fn a_page_header_cannot_state_more_than_its_page_holds() {
    let zstd = Compression::ZSTD(ZstdLevel::default());
    let file = write(vec![ids(0..5)], WriterProperties::builder().set_compression(zstd));
    let footer = read_footer(&file).unwrap();
    // The dictionary's header has its type, its two sizes and its number of values.
    assert!(matches!(file[4..13], [0x15, 4, 0x15, 80, 0x15, _, 0x4c, 0x15, 10]));
    for (at, words) in [(7, "uncompressed bytes"), (9, "more bytes"), (12, "more values")] {
        let damaged = Bytes::from([&file[..at], b"\xfe\xff\xff\xff\x07", &file[at + 1..]].concat());
        let mut pages = read_pages(&Arc::new(damaged), footer.row_group(0).column(0));
        let error = pages.get_next_page().unwrap_err();
        assert!(error.to_string().contains(words), "{error}");
    }
}

#[test]
fn a_page_is_measured_exactly_in_every_encoding() {
    let text = |n: usize| (!n.is_multiple_of(7)).then(|| "ab".repeat(n * n % 53));
    let lengths = || (0..300).map(|row| 1 + row % 4);
    let texts: StringArray = (0..lengths().sum()).map(text).collect();
    let column = lists(Arc::new(texts), lengths());
    let row_bytes = column.as_list::<i32>().iter().flatten().map(|row| {
        row.as_string::<i32>().iter().map(|text| 12 + text.map_or(0, str::len)).sum::<usize>()
    });
    let row_bytes: Vec<usize> = row_bytes.collect();
    for properties in encodings() {
        let file = Arc::new(write(vec![Arc::clone(&column)], properties));
        let footer = read_footer(&*file).unwrap();
        let chunk = footer.row_group(0).column(0);
        let pages: Vec<_> = read_pages(&file, chunk).map(Result::unwrap).collect();
        let dictionary = match &pages[..] {
            [dictionary, _] => Dictionary::of(dictionary, chunk.column_descr()),
            _ => Dictionary::default(),
        };
        for n_rows in [1, 2, 33, 300] {
            let page = DataPage::of(pages.last().unwrap(), chunk.column_descr()).unwrap();
            let most = row_bytes.windows(n_rows).map(|rows| rows.iter().sum()).max().unwrap();
            assert!(page.bound(n_rows, &dictionary) >= most);
            assert_eq!(page.measure(n_rows, &dictionary), most, "{:?}", pages.last());
        }
    }
}

#[test]
fn batches_shrink_for_long_rows_and_grow_again() {
    let long_rows = 20_000..20_400;
    let keys = (0..80_000).map(|row| i32::from(long_rows.contains(&row)));
    let values = StringArray::from(vec!["short".to_owned(), "long".repeat(50_000)]);
    let texts = DictionaryArray::new(Int32Array::from_iter_values(keys), Arc::new(values));
    let file = write(vec![ids(0..80_000), Arc::new(texts)], WriterProperties::builder());
    let mut lengths = Vec::new();
    let mut next = 0;
    for rows in batches(&file).map(Result::unwrap) {
        let texts = rows.column(1).as_string::<i32>();
        assert!(texts.value_data().len() <= BATCH_BYTES_MAX);
        for (id, text) in rows.column(0).as_primitive::<Int64Type>().iter().zip(texts) {
            let len = if long_rows.contains(&next) { 200_000 } else { 5 };
            assert_eq!((id, text.map(str::len)), (Some(next), Some(len)));
            next += 1;
        }
        lengths.push(rows.num_rows());
    }
    assert_eq!(next, 80_000);
    assert_eq!(lengths[lengths.len() - 2], 8_192);

    let footer = read_footer(&file).unwrap();
    let chunk = footer.row_group(0).column(1);
    let mut n_values = 0;
    let pages = read_pages(&Arc::new(file), chunk);
    let each = |values: &[parquet::data_type::ByteArray], _: &[i16], _: &[i16]| {
        assert!(values.iter().map(|value| value.len()).sum::<usize>() <= 2 * BATCH_BYTES);
        n_values += values.len();
        Ok(())
    };
    read_values::<ByteArrayType>(&chunk.column_descr_ptr(), pages, each).unwrap();
    assert_eq!(n_values, 80_000);
}

#[test]
fn values_come_in_whole_rows_whatever_the_pages_are() {
    let lengths = || (0..2_500).map(|row| row % 3);
    let texts: StringArray = (0..lengths().sum()).map(|n: usize| Some(n.to_string())).collect();
    let column = lists(Arc::new(texts.clone()), lengths());
    for properties in encodings() {
        let properties = properties.set_data_page_row_count_limit(128).set_write_batch_size(16);
        let file = Arc::new(write(vec![Arc::clone(&column)], properties));
        let footer = read_footer(&*file).unwrap();
        let chunk = footer.row_group(0).column(0);
        let mut n_rows = Vec::new();
        let mut found = Vec::new();
        let pages = read_pages(&file, chunk);
        read_values::<ByteArrayType>(&chunk.column_descr_ptr(), pages, |values, _, repetitions| {
            assert_eq!(repetitions[0], 0);
            n_rows.push(repetitions.iter().filter(|level| **level == 0).count());
            found.extend(values.iter().map(|value| value.as_utf8().unwrap().to_owned()));
            Ok(())
        })
        .unwrap();
        assert_eq!(n_rows, [1_024, 1_024, 452]);
        assert_eq!(StringArray::from(found), texts);
    }
}

#[test]
fn ranges_of_many_columns_and_row_groups_have_their_rows() {
    let mut columns: Vec<ArrayRef> = (0..70).map(|column| ids(column..column + 1_000)).collect();
    columns.push(lists(ids(0..2_000), [2; 1_000]));
    let properties = WriterProperties::builder().set_max_row_group_row_count(Some(300));
    let file = write(columns.clone(), properties);
    let ranges = [5..7, 7..350, 900..2_000];
    let read = batches(&file).with_batch_rows(100).with_rows(ranges.clone());
    let read: Vec<RecordBatch> = read.map(Result::unwrap).collect();
    let lengths: Vec<usize> = read.iter().map(RecordBatch::num_rows).collect();
    assert_eq!(lengths, [2, 98, 100, 100, 45, 55, 45]);
    let read = concat_batches(read[0].schema_ref(), &read).unwrap();
    for (found, column) in read.columns().iter().zip(&columns) {
        assert_eq!(&found.slice(0, 345), &column.slice(5, 345));
        assert_eq!(&found.slice(345, 100), &column.slice(900, 100));
    }
}
