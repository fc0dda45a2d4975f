#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

use super::*;
use arrow::array::{Date32Array, ListArray, TimestampMicrosecondArray};
use arrow::datatypes::Date32Type;
use bytes::Bytes;
use chrono::NaiveDate;
use parquet::arrow::ArrowWriter;
use parquet::file::metadata::ParquetMetaDataReader;

/// 0001-01-01 in the Julian calendar.
const FIRST_DAY: i32 = -719_164;
const DAY_MICROS: i64 = 86_400_000_000;

#[expect(clippy::disallowed_methods, reason = "imitates another writer")]
fn written(rows: &RecordBatch, marks: &[(&str, &str)]) -> (Arc<Bytes>, ParquetMetaData) {
    let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
    writer.write(rows).unwrap();
    for (key, value) in marks {
        writer.append_key_value_metadata(KeyValue::new((*key).to_owned(), (*value).to_owned()));
    }
    let file = Bytes::from(writer.into_inner().unwrap());
    let footer = ParquetMetaDataReader::new().parse_and_finish(&file).unwrap();
    (Arc::new(file), footer)
}

fn rows(day: i32) -> RecordBatch {
    let time = |day: i32| TimestampMicrosecondArray::from(vec![i64::from(day) * DAY_MICROS + 1]);
    let days = ListArray::from_iter_primitive::<Date32Type, _, _>([Some([None, Some(day)])]);
    let columns: [(&str, ArrayRef); 4] = [
        ("local", Arc::new(time(FIRST_DAY))),
        ("day", Arc::new(Date32Array::from(vec![day]))),
        ("days", Arc::new(days)),
        ("at", Arc::new(time(day).with_timezone("UTC"))),
    ];
    RecordBatch::try_from_iter(columns).unwrap()
}

#[test]
fn every_julian_date_keeps_its_year_month_and_day() {
    let mut stored = i64::from(FIRST_DAY) - 100 * 1_461;
    for (year, month) in (-399..=1582).flat_map(|year| (1..=12).map(move |month| (year, month))) {
        let n_days = match (year, month) {
            (1582, 10) => 4,
            (1582, 11..) => 0,
            (_, 2) => 28 + i64::from(year % 4 == 0),
            (_, 4 | 6 | 9 | 11) => 30,
            _ => 31,
        };
        let first = Date32Type::from_naive_date(NaiveDate::from_ymd_opt(year, month, 1).unwrap());
        for day in 0..n_days {
            assert_eq!(Zone::Unknown.rebase(stored, Unit::Days), Some(i64::from(first) + day));
            stored += 1;
        }
    }
    assert!(Unit::Days.is_modern(stored) && !Unit::Days.is_modern(stored - 1));
}

#[test]
fn timestamps_keep_their_local_time() {
    let year_1 = i64::from(FIRST_DAY + 1) * 86_400;
    let year_1850 = -3_786_825_600;
    for (zone, second, shift) in [
        ("UTC", year_1, Some(172_800)),
        ("GMT+08:00", year_1850, Some(0)),
        // Local mean time was 7:52:58 behind UTC.
        ("America/Los_Angeles", year_1850, Some(-422)),
        ("America/Los_Angeles", year_1, Some(172_800 - 422)),
        ("Asia/Almaty", year_1850, None),
        ("CET", year_1850, None),
        ("Nowhere", year_1850, None),
        ("Nowhere", 0, Some(0)),
    ] {
        let found = Zone::parse(zone).rebase(second * 1_000 + 7, Unit::MILLIS);
        assert_eq!(found, shift.map(|shift| (second + shift) * 1_000 + 7), "{zone}");
    }
}

#[test]
fn the_marks_decide_what_is_rebased() {
    for (marks, is_shifted, version) in [
        (vec![], false, None),
        (vec![(VERSION, "2.4.8")], true, Some("3.1.0")),
        (vec![(VERSION, "3.0.1")], false, Some("3.1.0")),
        (vec![(VERSION, "4.1.2"), (LEGACY_INT96, "")], false, Some("4.1.2")),
        (vec![(VERSION, "4.1.2"), (LEGACY_DATETIME, "")], true, Some("4.1.2")),
    ] {
        let (file, footer) = written(&rows(FIRST_DAY), &marks);
        let calendar = Calendar::of(&footer);
        let expected = rows(FIRST_DAY + 2 * i32::from(is_shifted));
        for roots in [vec![0, 1, 2, 3], vec![3]] {
            let mask = ProjectionMask::roots(footer.file_metadata().schema_descr(), roots.clone());
            let rebased = calendar.rebase(rows(FIRST_DAY).project(&roots).unwrap(), &mask);
            assert_eq!(rebased.unwrap(), expected.project(&roots).unwrap(), "{marks:?}");
        }
        assert_eq!(calendar.shifted_column(&file, &|_| false).unwrap().is_some(), is_shifted);
        assert_eq!((calendar.may_shift(0), calendar.may_shift(2)), (false, is_shifted));
        assert_eq!(calendar.would_misread(&expected), is_shifted);
        assert!(!calendar.would_misread(&rows(20_000)));
        assert_eq!(calendar.mark_of_rebased().and_then(|mark| mark.value).as_deref(), version);
    }
}

#[test]
fn compaction_assumes_no_time_zone() {
    for (day, is_refused) in [(-40_000, true), (20_000, false)] {
        let (file, footer) = written(&rows(day), &[(VERSION, "2.4.8")]);
        assert_eq!(Calendar::strictly_of(&footer).refusal(&file).unwrap().is_some(), is_refused);
        assert_eq!(Calendar::of(&footer).shifted_column(&file, &|_| false).unwrap(), None);
    }
}
