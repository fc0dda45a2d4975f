//! Looks into the JSON statistics of files without parsing them, which would take longer than listing the files.

use crate::delta_schema::{Field, Kind};
use crate::needs::Needs;
use std::ops::RangeInclusive;

/// In any time zone, timestamps of these years are the same in both of Spark's calendars, and fit 64-bit nanoseconds.
pub const MODERN_YEARS: RangeInclusive<u16> = 1901..=2261;
/// The first whole year in which the calendars agree on dates.
const FIRST_GREGORIAN_YEAR: u16 = 1583;
/// The first whole year that 64-bit nanoseconds hold.
const FIRST_NANOS_YEAR: u16 = 1678;

/// Passes on the path and the text of each scalar in the first object of `json`. Names and strings keep their escapes.
pub(crate) fn for_each_value<'a>(json: &'a str, mut each: impl FnMut(&[&'a str], &'a str)) {
    let bytes = json.as_bytes();
    let mut path: Vec<&str> = Vec::with_capacity(4);
    let mut expects_name = false;
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        let start = at;
        at += 1;
        match byte {
            b'{' => {
                path.push("");
                expects_name = true;
            }
            b'}' if path.len() <= 1 => return,
            b'}' => drop(path.pop()),
            b',' => expects_name = true,
            b'"' => {
                while let Some(byte) = bytes.get(at).filter(|byte| **byte != b'"') {
                    at += if *byte == b'\\' { 2 } else { 1 };
                }
                let text = json.get(start + 1..at).unwrap_or_default();
                at += 1;
                match path.last_mut().filter(|_| std::mem::take(&mut expects_name)) {
                    Some(name) => *name = text,
                    None => each(&path, text),
                }
            }
            b':' | b' ' | b'\t' | b'\r' | b'\n' => {}
            _ => {
                while bytes.get(at).is_some_and(|byte| !b",} \t\r\n".contains(byte)) {
                    at += 1;
                }
                each(&path, json.get(start..at).unwrap_or_default());
            }
        }
    }
}

/// A column of dates or timestamps, and the years in which a client reads them correctly however they are stored.
#[derive(Clone, Debug)]
struct TimeColumn {
    /// Physical names.
    path: Vec<String>,
    safe_years: RangeInclusive<u16>,
}

/// The columns whose values a client may misread.
#[derive(Clone, Debug, Default)]
pub struct TimeColumns(Vec<TimeColumn>);

impl TimeColumns {
    /// `fields` are the columns that data files store.
    pub fn new<'a>(fields: impl Iterator<Item = &'a Field>, needs: &Needs) -> Self {
        let mut all = Self::default();
        fields.for_each(|field| all.add(field, &[], needs));
        all
    }

    fn add(&mut self, field: &Field, outer: &[String], needs: &Needs) {
        let name = field.mapping_name().unwrap_or(&field.physical).to_owned();
        let path = [outer, &[name]].concat();
        let Kind::Primitive(kind) = &field.kind else {
            // What is in an array or a map has no bounds, so its path is never found.
            return field.children().iter().for_each(|child| self.add(child, &path, needs));
        };
        let last = if needs.misreads_int96 { *MODERN_YEARS.end() } else { u16::MAX };
        let safe_years = match kind.as_str() {
            // No date is in the year 65535, so only nulls clear such a column.
            "timestamp" if needs.misreads_int96_zone => u16::MAX..=u16::MAX,
            "date" if needs.misreads_legacy_calendar => FIRST_GREGORIAN_YEAR..=u16::MAX,
            "timestamp" if needs.misreads_legacy_calendar => *MODERN_YEARS.start()..=last,
            "timestamp" | "timestamp_ntz" if needs.misreads_int96 => FIRST_NANOS_YEAR..=last,
            _ => return,
        };
        self.0.push(TimeColumn { path, safe_years });
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a file's statistics show that each column has only safe values, or only nulls.
    pub fn are_safe(&self, stats: Option<&str>) -> bool {
        if self.is_empty() {
            return true;
        }
        let mut n_rows = None;
        let mut n_safe_sides = 0;
        for_each_value(stats.unwrap_or_default(), |path, value| {
            let Some((&part, names)) = path.split_first() else { return };
            if part == "numRecords" {
                n_rows = Some(value);
            }
            let Some(column) = self.0.iter().find(|column| column.path == names) else { return };
            let year = || value.split_once('-')?.0.parse::<u16>().ok();
            n_safe_sides += match part {
                "minValues" | "maxValues" => {
                    usize::from(year().is_some_and(|year| column.safe_years.contains(&year)))
                }
                "nullCount" if n_rows == Some(value) => 2,
                _ => 0,
            };
        });
        n_safe_sides == 2 * self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_come_with_their_paths() {
        let mut found = Vec::new();
        let json = r#"{"a": 1, "b":{"c":"x\",}","d":{"e":null}},"f":true} {"g":2}"#;
        for_each_value(json, |path, value| found.push(format!("{}={value}", path.join("."))));
        assert_eq!(found, ["a=1", r#"b.c=x\",}"#, "b.d.e=null", "f=true"]);
    }

    #[test]
    fn only_bounds_in_the_safe_years_or_nulls_clear_a_file() {
        let fields = [Field::primitive("at", "timestamp"), Field::primitive("id", "long")];
        let needs = Needs { misreads_int96: true, ..Needs::default() };
        let columns = TimeColumns::new(fields.iter(), &needs);
        let stats = |max: &str| {
            format!(r#"{{"minValues":{{"at":"1700-01-01"}},"maxValues":{{"id":1,"at":"{max}"}}}}"#)
        };
        assert!(columns.are_safe(Some(&stats("2261-12-31T00:00:00Z"))));
        assert!(!columns.are_safe(Some(&stats("9999-12-31T00:00:00Z"))));
        assert!(!columns.are_safe(Some(&stats("+10000-01-01T00:00:00Z"))));
        assert!(columns.are_safe(Some(r#"{"numRecords":3,"nullCount":{"at":3}}"#)));
        assert!(!columns.are_safe(Some(r#"{"numRecords":3,"nullCount":{"at":2}}"#)));
        assert!(!columns.are_safe(None));
        assert!(TimeColumns::new(fields.iter(), &Needs::default()).is_empty());
    }
}
