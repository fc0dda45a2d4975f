//! The parsing choices of a table's first import. They are stored in a table property, and later imports reuse them.

use super::temporal::DateOrder;
use super::{DecimalMark, Escape, Hidden, TextOptions};
use crate::columns::fold_case;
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
    skip_hidden: bool,
    #[serde(skip_serializing_if = "is_default")]
    layout: LayoutOptions,
    /// By the column's path in lower case.
    #[serde(skip_serializing_if = "is_default")]
    columns: BTreeMap<String, ColumnChoice>,
    /// The options that this import took over, as they would be typed.
    #[serde(skip)]
    reused_values: Vec<String>,
    #[serde(skip)]
    reused_layout: Vec<String>,
    #[serde(skip)]
    is_invalid: bool,
}

/// The options that select rows and fields. They depend on each other, so all are reused or none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct LayoutOptions {
    #[serde(skip_serializing_if = "is_default")]
    sheet: Option<String>,
    /// Empty for no quoting.
    #[serde(skip_serializing_if = "is_default")]
    quote: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    escape: Option<Escape>,
    #[serde(skip_serializing_if = "is_default")]
    header: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    columns: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    skip_rows: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    skip_footer: Option<u16>,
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
    /// Whether the separator or order was a guess, which stays a warning.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) guessed: bool,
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

    fn apply(&self, options: &mut TextOptions) {
        options.sheet.clone_from(&self.sheet);
        options.quote = self.quote.as_ref().map(|quote| quote.bytes().next());
        options.escape = self.escape;
        // With names and without this option, a first row of exactly those names is still recognised.
        options.has_header = self.header.filter(|has| *has || self.columns.is_empty());
        options.columns.clone_from(&self.columns);
        options.skip_rows = self.skip_rows;
        options.skip_footer = self.skip_footer.map(usize::from);
        options.keeps_all_rows = self.keep_all_rows;
        options.pads_rows = self.pad_rows;
    }

    fn words(&self) -> Vec<String> {
        let quote = self.quote.as_deref();
        let words = [
            self.sheet.as_ref().map(|name| option("sheet", name)),
            quote.map(|quote| option("quote", if quote.is_empty() { "none" } else { quote })),
            self.escape.map(|escape| match escape {
                Escape::Double => option("escape", "double"),
                Escape::Backslash => option("escape", "backslash"),
            }),
            self.header.map(|has| if has { "--header" } else { "--no-header" }.to_owned()),
            (!self.columns.is_empty()).then(|| option("columns", &self.columns.join(","))),
            self.skip_rows.map(|n| format!("--skip-rows {n}")),
            self.skip_footer.map(|n| format!("--skip-footer {n}")),
            self.keep_all_rows.then(|| "--keep-all-rows".to_owned()),
            self.pad_rows.then(|| "--pad-rows".to_owned()),
        ];
        words.into_iter().flatten().collect()
    }
}

impl TextOptions {
    /// Fills the options that were not given from the value of a table's [`PROPERTY`].
    pub(crate) fn reuse(&mut self, property: Option<&str>) {
        let Some(property) = property else { return };
        let Ok(mut stored) = serde_json::from_str::<Choices>(property) else {
            self.stored.is_invalid = true;
            return;
        };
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
        if is_default(&LayoutOptions::of(self)) {
            stored.layout.apply(self);
            stored.reused_layout = stored.layout.words();
        }
        // `include` is not reused: the next workbook may hide something else.
        if stored.skip_hidden && self.hidden.is_none() {
            self.hidden = Some(Hidden::Skip);
            stored.reused_values.push(option("hidden", "skip"));
        }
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
            skip_hidden: options.hidden == Some(Hidden::Skip),
            layout: LayoutOptions::of(options),
            ..Self::default()
        }
    }

    /// For files that are not UTF-8.
    pub(super) fn encoding(&self) -> Option<&'static Encoding> {
        Encoding::for_label(self.encoding.as_ref()?.as_bytes())
    }

    pub(super) fn delimiter(&self) -> Option<u8> {
        u8::try_from(self.delimiter?).ok().filter(u8::is_ascii)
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

    /// Says what was reused. Layout options are a warning: in a file of another layout they drop or add rows.
    pub(super) fn report(&self, has_layout: bool, notes: &Notes) {
        if self.is_invalid {
            notes.warn(format!(
                "the table property {PROPERTY} is invalid and is ignored. Correct or remove it"
            ));
        }
        if !self.reused_values.is_empty() {
            let words = self.reused_values.join(" ");
            notes.info(format!("Using {words} from the table's first import"));
        }
        if has_layout && !self.reused_layout.is_empty() {
            notes.warn(format!(
                "the files are read with {}, as in the table's first import. Pass these options to confirm them, or \
                 others, such as --header, to replace them all",
                self.reused_layout.join(" ")
            ));
        }
    }
}
