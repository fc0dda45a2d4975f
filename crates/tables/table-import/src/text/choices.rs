//! The parsing choices of a table's first import. They are stored in a table property, and later imports reuse them.
//!
//! **Invariant:** a choice that leaves rows out is not reused. It is only a reason to check the next file, or to ask.

use super::temporal::DateOrder;
use super::{DecimalMark, Escape, TextOptions};
use crate::columns::{Column, fold_case};
use crate::notes::Notes;
use crate::problem::{printable, shell_word};
use encoding_rs::Encoding;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The table property that holds [`Choices`] as JSON.
pub(crate) const PROPERTY: &str = "lakeport.import.parsing";
/// Every reader of the table loads its properties.
const PROPERTY_BYTES_MAX: usize = 64 << 10;

/// How a table's first files were read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Choices {
    #[serde(skip_serializing_if = "is_default")]
    encoding: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    delimiter: Option<char>,
    #[serde(skip_serializing_if = "is_default")]
    nulls: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    date_formats: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) layout: LayoutOptions,
    /// By the column's path in lower case.
    #[serde(skip_serializing_if = "is_default")]
    columns: BTreeMap<String, ColumnChoice>,
    /// The options that this import took over, as they would be typed.
    #[serde(skip)]
    reused_values: Vec<String>,
    #[serde(skip)]
    reused_layout: Vec<String>,
    /// Whether the texts that mean null, and `--keep-all-rows`, come from the table.
    #[serde(skip)]
    pub(super) reuses_nulls: bool,
    #[serde(skip)]
    pub(super) reuses_all_rows: bool,
    /// The table's columns, in lower case.
    #[serde(skip)]
    table_columns: BTreeSet<String>,
    #[serde(skip)]
    is_invalid: bool,
}

/// The options that select rows and fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct LayoutOptions {
    #[serde(skip_serializing_if = "is_default")]
    sheet: Option<String>,
    /// Empty for no quoting.
    #[serde(skip_serializing_if = "is_default")]
    quote: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    escape: Option<Escape>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) header: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) columns: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) skip_rows: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) skip_footer: Option<u16>,
    #[serde(skip_serializing_if = "is_default")]
    keep_all_rows: bool,
    #[serde(skip_serializing_if = "is_default")]
    pad_rows: bool,
}

/// How one column was read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ColumnChoice {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) decimal_separator: Option<DecimalMark>,
    /// Whether thousands separators are expected.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) grouped: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) date_order: Option<DateOrder>,
    /// Whether the separator or order was a guess, which an earlier release could store. It settles nothing.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) guessed: bool,
    /// Whether every number had one decimal digit, as version numbers have up to `1.9`.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) one_decimal: bool,
    /// The conversions that `--type` allowed: see [`super::doubts`].
    #[serde(skip_serializing_if = "is_default")]
    pub(super) conversions: BTreeSet<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn option(name: &str, value: &str) -> String {
    format!("--{name} {}", shell_word(&printable(value)))
}

impl LayoutOptions {
    fn of(options: &TextOptions) -> Self {
        let text = |quote: Option<u8>| quote.map(char::from).into_iter().collect::<String>();
        Self {
            sheet: options.sheet.clone(),
            quote: options.quote.map(text),
            escape: options.escape,
            header: options.has_header,
            columns: options.columns.clone(),
            skip_rows: options.skip_rows,
            skip_footer: options.skip_footer.and_then(|n| n.try_into().ok()),
            keep_all_rows: options.keeps_all_rows,
            pad_rows: options.pads_rows,
        }
    }

    /// Fills the options that leave no row out, unless they were given. Returns them as they would be typed.
    fn apply(&self, options: &mut TextOptions) -> Vec<String> {
        let mut words = Vec::new();
        if let (None, Some(sheet)) = (&options.sheet, &self.sheet) {
            options.sheet = Some(sheet.clone());
            words.push(option("sheet", sheet));
        }
        if let (None, Some(quote)) = (options.quote, &self.quote) {
            options.quote = Some(quote.bytes().next());
            words.push(option("quote", if quote.is_empty() { "none" } else { quote.as_str() }));
        }
        if let (None, Some(escape)) = (options.escape, self.escape) {
            options.escape = Some(escape);
            words.push(match escape {
                Escape::Double => option("escape", "double"),
                Escape::Backslash => option("escape", "backslash"),
            });
        }
        for (given, stored, word) in [
            (&mut options.keeps_all_rows, self.keep_all_rows, "--keep-all-rows"),
            (&mut options.pads_rows, self.pad_rows, "--pad-rows"),
        ] {
            if stored && !*given {
                *given = true;
                words.push(word.to_owned());
            }
        }
        words
    }
}

impl TextOptions {
    /// Fills the options that were not given from the value of the [`PROPERTY`] of a table with these columns.
    pub(crate) fn reuse(&mut self, property: Option<&str>, columns: &[Column]) {
        let stored = property.map_or_else(|| Ok(Choices::default()), serde_json::from_str);
        let mut stored =
            stored.unwrap_or_else(|_| Choices { is_invalid: true, ..Choices::default() });
        stored.table_columns = columns.iter().map(|column| fold_case(&column.name)).collect();
        stored.reuses_nulls = self.nulls.is_empty();
        stored.reuses_all_rows = stored.layout.keep_all_rows && !self.keeps_all_rows;
        for (given, values, name) in [
            (&mut self.nulls, &stored.nulls, "null"),
            (&mut self.date_formats, &stored.date_formats, "date-format"),
        ] {
            if given.is_empty() {
                given.clone_from(values);
                let words = values.iter().map(|value| option(name, value));
                stored.reused_values.extend(words);
            }
        }
        stored.reused_layout = stored.layout.apply(self);
        self.stored = stored;
    }
}

impl Choices {
    /// `delimiter` is the one that was given or detected.
    pub(super) fn new(options: &TextOptions, delimiter: Option<u8>) -> Self {
        Self {
            encoding: options.encoding.map(|encoding| encoding.name().to_owned()),
            delimiter: delimiter.map(char::from),
            nulls: options.nulls.clone(),
            date_formats: options.date_formats.clone(),
            layout: LayoutOptions::of(options),
            ..Self::default()
        }
    }

    /// Only `--encoding` sets it, in every release.
    pub(super) fn encoding(&self) -> Option<&'static Encoding> {
        Encoding::for_label(self.encoding.as_ref()?.as_bytes())
    }

    pub(super) fn delimiter(&self) -> Option<u8> {
        u8::try_from(self.delimiter?).ok().filter(u8::is_ascii)
    }

    /// Whether most of these texts are names of the table's columns.
    pub(super) fn are_columns<'a>(&self, texts: impl Iterator<Item = &'a str>) -> bool {
        let known = texts.filter(|text| !text.is_empty());
        let known = Vec::from_iter(known.map(|text| self.table_columns.contains(&fold_case(text))));
        known.iter().filter(|is_known| **is_known).count() * 2 > known.len()
    }

    pub(super) fn column(&self, path: &str) -> Option<&ColumnChoice> {
        self.columns.get(&fold_case(path))
    }

    pub(super) fn set_column(&mut self, path: &str, choice: ColumnChoice) {
        if !is_default(&choice) {
            self.columns.insert(fold_case(path), choice);
        }
    }

    /// The properties of a new table.
    pub(super) fn into_properties(mut self) -> BTreeMap<String, String> {
        let json = |choices: &Self| {
            let json = serde_json::to_string(choices).ok();
            json.filter(|json| json.len() <= PROPERTY_BYTES_MAX && !is_default(choices))
        };
        // Without a column's choice, an ambiguous value is reported as in a first import.
        let value = json(&self).or_else(|| {
            self.columns.clear();
            json(&self)
        });
        let property = value.map(|value| (PROPERTY.to_owned(), value));
        property.into_iter().collect()
    }

    /// The properties of a table with these choices once it gets the columns at the paths `added`. `found` are those that the
    /// files would give a new table. Empty if nothing changes.
    pub(crate) fn with_new_columns(
        &self,
        found: &BTreeMap<String, String>,
        added: &[String],
    ) -> BTreeMap<String, String> {
        let found = found.get(PROPERTY).and_then(|json| serde_json::from_str::<Self>(json).ok());
        let found = found.unwrap_or_default();
        let mut all = self.clone();
        for added in added.iter().map(|path| fold_case(path) + ".") {
            let is_inside = |path: &String| format!("{path}.").starts_with(&added);
            // A dropped column of the same name may have left its choices.
            all.columns.retain(|path, _| !is_inside(path));
            let new = found.columns.iter().filter(|(path, _)| is_inside(path));
            all.columns.extend(new.map(|(path, choice)| (path.clone(), choice.clone())));
        }
        if all == *self { BTreeMap::new() } else { all.into_properties() }
    }

    /// Says what was reused. An invalid property is no hazard: whatever it settled is asked again.
    pub(super) fn report(&self, has_layout: bool, notes: &Notes) {
        if self.is_invalid {
            notes.info(format!("The table property {PROPERTY} is invalid and is ignored"));
        }
        let layout = if has_layout { &self.reused_layout[..] } else { &[] };
        let words = [&self.reused_values[..], layout].concat();
        if !words.is_empty() {
            notes.info(format!("Using {} from the table's first import", words.join(" ")));
        }
    }
}
