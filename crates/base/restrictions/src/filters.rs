//! The options that withhold columns or rows.

use crate::mask::reveals_no_more;
use crate::text::Text;
use crate::widening::listed;
use std::collections::BTreeMap;

/// Whether a dotted name is that of `column`, or of a field in it.
pub(crate) fn is_within(name: &str, column: &str) -> bool {
    name.strip_prefix(column).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// The options that withhold columns or rows. They name columns, so they are bound to a schema.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Filters<'a> {
    /// The only columns that are shared; empty for all.
    pub columns: &'a [String],
    pub excluded_columns: &'a [String],
    /// By column.
    pub masks: &'a BTreeMap<String, String>,
    pub row_filter: Option<Text<'a>>,
    pub partition_filter: Option<Text<'a>>,
}

/// What filters withhold.
struct Withheld {
    columns: bool,
    rows_within_files: bool,
    whole_files: bool,
}

impl Filters<'_> {
    fn withheld(&self) -> Withheld {
        let Self { columns, excluded_columns, masks, row_filter, partition_filter } = self;
        Withheld {
            columns: !columns.is_empty() || !excluded_columns.is_empty() || !masks.is_empty(),
            rows_within_files: row_filter.is_some(),
            whole_files: partition_filter.is_some(),
        }
    }

    /// Whether a column is left out or masked.
    pub fn withholds_columns(&self) -> bool {
        self.withheld().columns
    }

    /// Whether rows are withheld, by partition or one by one.
    pub fn withholds_rows(&self) -> bool {
        self.withholds_rows_within_files() || self.withheld().whole_files
    }

    /// Whether a file of any table may have both shared and withheld rows.
    pub fn withholds_rows_within_files(&self) -> bool {
        self.withheld().rows_within_files
    }

    /// Whether no part of a column is shared, not even under a mask.
    fn omits(&self, name: &str) -> bool {
        let folded = name.to_lowercase();
        let overlaps = |listed: String| is_within(&listed, &folded) || is_within(&folded, &listed);
        self.excluded_columns.iter().any(|excluded| is_within(name, excluded))
            || !(self.columns.is_empty()
                || self.columns.iter().map(|one| one.to_lowercase()).any(overlaps))
    }

    /// Describes the columns, values and rows that these filters may give and `old` withholds.
    pub(crate) fn widenings(&self, old: &Filters<'_>) -> Vec<String> {
        let Self { columns, excluded_columns: _, masks, row_filter, partition_filter } = self;
        let mut lines = Vec::new();
        match (old.columns.is_empty(), columns.is_empty()) {
            (false, true) => {
                lines.push(format!("now shares all columns, not only {}", old.columns.join(", ")));
            }
            (false, false) => {
                let is_new = |name: &&String| !old.columns.iter().any(|was| is_within(name, was));
                let added = listed(columns.iter().filter(is_new));
                lines.extend(added.map(|names| format!("now also shares the columns {names}")));
            }
            (true, _) => {}
        }
        let included = listed(old.excluded_columns.iter().filter(|name| !self.omits(name)));
        lines.extend(included.map(|names| format!("no longer excludes the columns {names}")));
        lines.extend(wider_filter("row filter", old.row_filter, *row_filter));
        lines.extend(wider_filter("partition filter", old.partition_filter, *partition_filter));
        for (column, was) in old.masks.iter().filter(|(column, _)| !self.omits(column)) {
            match masks.get(column) {
                None => lines.push(format!("column {column} is no longer masked")),
                Some(mask) if !reveals_no_more(mask, was) => {
                    lines.push(format!("column {column} is now masked with {mask}, not {was}"));
                }
                Some(_) => {}
            }
        }
        lines
    }

    /// Whether these filters may give a column, value or row that `other` withholds.
    pub fn is_wider_than(&self, other: &Filters<'_>) -> bool {
        !self.widenings(other).is_empty()
    }
}

fn wider_filter(name: &str, old: Option<Text<'_>>, new: Option<Text<'_>>) -> Option<String> {
    match (old?, new) {
        (_, None) => {
            Some(format!("the {name} is removed, so the rows that it withheld are shared"))
        }
        (old, Some(new)) => (!new.implies(old))
            .then(|| format!("the {name} is changed, so rows that it withheld may be shared")),
    }
}
