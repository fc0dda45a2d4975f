//! The flags for the options of shared tables.

use crate::ClientError;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use lakeport_admin_api::{Rewrite, ShareRuleView, StartVersion, TableOptionsView};

#[derive(Args)]
#[command(next_help_heading = "Table options")]
pub(crate) struct OptionArgs {
    /// Share every earlier version, including deleted rows; streams and change feeds need it (default: off, unless the
    /// setting delta_sharing.default_history is on)
    #[arg(long, value_name = "on|off", value_parser = switch(), hide_possible_values = true)]
    history: Option<bool>,
    /// First version that recipients can read; "current" is their latest version, 0 removes the limit
    #[arg(long, value_name = "N|current")]
    start_version: Option<StartVersion>,
    /// Follow the table's name or path: share a table that replaces it, with the same filters. Without it, another Delta
    /// table at the same path is not shared (default: off)
    #[arg(long, value_name = "on|off", value_parser = switch(), hide_possible_values = true)]
    by_name: Option<bool>,
    /// Which files are copied. auto (or off): those that a client would misread, or that hold withheld data; on: every
    /// client gets plain Parquet; never: a file that needs a copy is refused (default: auto)
    #[arg(long, value_name = "auto|on|never", value_parser = rewrite_mode(), hide_possible_values = true)]
    rewrite: Option<Rewrite>,
    /// As --rewrite on, and every file has all columns, partition columns included, for tools that read the file URLs as
    /// bare Parquet (default: off)
    #[arg(long, value_name = "on|off", value_parser = switch(), hide_possible_values = true)]
    self_contained: Option<bool>,
    /// Share only these columns; address.city names a field of a struct
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    columns: Vec<String>,
    /// Remove the column list
    #[arg(long, conflicts_with = "columns")]
    all_columns: bool,
    /// Share all columns but these (replaces the list; "" removes it)
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    exclude_columns: Vec<String>,
    /// Accept these names in --mask and --exclude-columns although the table has no such columns now
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    absent_columns: Vec<String>,
    /// Mask a column with null, constant:VALUE, redact, first:N, last:N, hash, month or year; off removes its mask
    /// (repeatable; other columns keep theirs)
    #[arg(long, value_name = "COLUMN=MASK", value_parser = crate::target::parse_pair)]
    mask: Vec<(String, String)>,
    /// Share only the rows that match this condition, which can use current_recipient('PROPERTY') and current_date;
    /// "" removes it
    #[allow(clippy::doc_markdown)] // help text
    #[arg(long, value_name = "SQL", allow_hyphen_values = true)]
    row_filter: Option<String>,
    /// Share only the partitions that match this condition, usually without rewriting files; "" removes it
    #[arg(long, value_name = "SQL", allow_hyphen_values = true)]
    partition_filter: Option<String>,
    /// Put this command's filters, masks and excluded columns into the share's own rule, which also restricts tables
    /// that are added later
    #[arg(long, conflicts_with_all = ["columns", "all_columns"])]
    rule: bool,
    /// Share the table without the share's rule, and although it is unrestricted in a share that has restricted tables
    /// (default: off)
    #[arg(long, value_name = "on|off", value_parser = switch(), hide_possible_values = true)]
    exempt: Option<bool>,
    /// Folder in which a Delta shallow clone may have files (repeatable; replaces the list; "" removes all)
    #[arg(long, value_name = "s3://BUCKET/PATH")]
    allowed_location: Vec<String>,
    /// Give recipients temporary credentials for a Delta table's whole folder; for a new table it implies --history on
    /// (default: off)
    #[arg(long, value_name = "on|off", value_parser = switch(), hide_possible_values = true)]
    directory_access: Option<bool>,
    /// Refuse S3 deletes of a Delta table's live files (default: off)
    #[arg(long, value_name = "on|off", value_parser = switch(), hide_possible_values = true)]
    delete_protection: Option<bool>,
    /// Compact and checkpoint a Delta table at this interval, such as 6h (default: off)
    #[arg(long, value_name = "INTERVAL|off")]
    maintenance: Option<String>,
    /// Tables of a namespace or prefix not to share, by name, with the wildcards * and ? (repeatable)
    #[arg(long, value_name = "PATTERN,...", value_delimiter = ',')]
    pub(crate) exclude: Vec<String>,
}

pub(super) fn switch() -> impl TypedValueParser<Value = bool> {
    PossibleValuesParser::new(["on", "off"]).map(|text| text == "on")
}

fn rewrite_mode() -> impl TypedValueParser<Value = Rewrite> {
    PossibleValuesParser::new(["auto", "on", "never", "off"]).map(|text| match text.as_str() {
        "on" => Rewrite::On,
        "never" => Rewrite::Never,
        _ => Rewrite::Auto,
    })
}

/// The names that a flag was given; none for `""`.
fn names(given: &[String]) -> Option<Vec<String>> {
    match given {
        [] => None,
        [only] if only.is_empty() => Some(Vec::new()),
        _ => Some(given.iter().map(|name| name.trim().to_owned()).collect()),
    }
}

impl OptionArgs {
    /// A new table has no filter to remove, so an empty one is more likely an unset shell variable.
    pub(crate) fn refuse_empty_filters(&self) -> Result<(), ClientError> {
        for (flag, filter) in
            [("--row-filter", &self.row_filter), ("--partition-filter", &self.partition_filter)]
        {
            if filter.as_deref() == Some("") {
                let remedy = "give it a condition, or omit it to share all rows";
                return Err(ClientError::usage(format!("{flag} is empty"), remedy));
            }
        }
        if self.exclude_columns == [""] {
            let remedy = "name a column, or omit it to share all columns";
            return Err(ClientError::usage("--exclude-columns is empty".to_owned(), remedy));
        }
        Ok(())
    }

    /// With `--rule`, takes out the options that belong to the share's rule.
    pub(crate) fn take_rule(&mut self) -> Result<Option<ShareRuleView>, ClientError> {
        if !self.rule {
            return Ok(None);
        }
        let rule = ShareRuleView {
            row_filter: self.row_filter.take(),
            partition_filter: self.partition_filter.take(),
            masks: (!self.mask.is_empty()).then(|| self.mask.drain(..).collect()),
            exclude_columns: names(&std::mem::take(&mut self.exclude_columns)),
            absent_columns: names(&std::mem::take(&mut self.absent_columns)),
        };
        if rule.options().is_empty() {
            let remedy = "also pass --row-filter, --partition-filter, --mask or --exclude-columns";
            return Err(ClientError::usage("--rule has no restriction", remedy));
        }
        Ok(Some(rule))
    }

    /// The options that were given.
    pub(crate) fn options(&self) -> TableOptionsView {
        let columns = self.columns.iter().map(|name| name.trim().to_owned());
        let locations = self.allowed_location.iter().filter(|url| !url.is_empty());
        TableOptionsView {
            history: self.history,
            start_version: self.start_version,
            by_name: self.by_name,
            exempt: self.exempt,
            rewrite: self.rewrite,
            self_contained: self.self_contained,
            columns: (self.all_columns || !self.columns.is_empty()).then(|| columns.collect()),
            exclude_columns: names(&self.exclude_columns),
            absent_columns: names(&self.absent_columns),
            masks: (!self.mask.is_empty()).then(|| self.mask.iter().cloned().collect()),
            row_filter: self.row_filter.clone(),
            partition_filter: self.partition_filter.clone(),
            allowed_locations: (!self.allowed_location.is_empty())
                .then(|| locations.cloned().collect()),
            directory_access: self.directory_access,
            delete_protection: self.delete_protection,
            maintenance: self.maintenance.clone(),
        }
    }
}
