//! The command line of `lakeport table import`.

use clap::{Args, ValueEnum};
use encoding_rs::Encoding;
use lakeport_table_import::{self as import, DecimalMark, TextOptions, parse_date_format};

const CSV: &str = "CSV and Excel options";
const VALUES: &str = "Value options";

#[derive(Args)]
#[command(
    override_usage = "lakeport table import FILE... ALIAS/WAREHOUSE/NAMESPACE/TABLE
       lakeport table import ALIAS WAREHOUSE NAMESPACE TABLE FILE...
       lakeport table import FILE... ALIAS/WAREHOUSE/NAMESPACE/TABLE --format delta
       lakeport table import FILE... ALIAS/BUCKET/PATH --format delta
       lakeport table import FILE... --dry-run",
    before_help = "Examples:
  lakeport table import orders-*.parquet here/lake/tpch/orders
  lakeport table import sales/ here/analytics/sales --format delta
  lakeport table import export.csv --dry-run
  lakeport table import items.csv here/lake/tpch/items \\
      --type \"price=decimal(12,2)\" --date-format %d/%m/%Y
  lakeport table import today.jsonl here/lake/tpch/orders --append
  lakeport table import here/landing/events/ here/lake/web/events \\
      --partition-by \"day(at)\" --overwrite",
    after_help = "Columns are matched by name. Folders named KEY=VALUE become columns. The types of CSV and JSON columns \
                  are inferred from all their values. Where a file is ambiguous, nothing is imported, and the error names the \
                  options that settle it; --yes does not."
)]
pub(crate) struct ImportArgs {
    /// Parquet, CSV, JSON or xlsx file, folder, quoted pattern, ALIAS/BUCKET/KEY, or - for standard input
    #[arg(value_name = "FILE")]
    first: String,
    /// More files, then the table
    #[arg(value_name = "FILE... TABLE", required_unless_present = "dry_run")]
    rest: Vec<String>,
    #[arg(
        long,
        value_enum,
        help = "Table format; an existing table keeps its own, and it is delta for a new one at s3://BUCKET/PATH [default: iceberg]"
    )]
    pub(super) format: Option<Format>,
    /// Add the rows to an existing table
    #[arg(long, group = "existing")]
    pub(super) append: bool,
    /// Replace all rows of the table in one commit; create it if it does not exist
    #[arg(long, group = "existing")]
    pub(super) overwrite: bool,
    /// With --append or --overwrite, add the columns that the table lacks
    #[arg(long, requires = "existing")]
    pub(super) add_columns: bool,
    /// Partition a new table by these columns; Iceberg also takes year(C), month(C), day(C), hour(C), bucket(N,C) and truncate(N,C)
    #[arg(long, value_name = "FIELD,...")]
    pub(super) partition_by: Vec<String>,
    /// Check the files and print the schema and first rows; write nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Read standard input like a file of this name, whose extension suggests the format and delimiter
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    stdin_name: Option<String>,
    /// Fail unless this is the table's latest Delta version or Iceberg snapshot ID
    #[arg(long, value_name = "VERSION", requires = "existing")]
    pub(super) if_version: Option<String>,
    /// Confirm that --overwrite with no rows empties the table, as --yes does
    #[arg(long)]
    pub(super) force: bool,
    /// Do not turn folders named KEY=VALUE into columns
    #[arg(long)]
    pub(super) no_partition_columns: bool,
    /// Encrypt the new files with this KMS key (default: like the table's files)
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(super) kms_key: Option<String>,

    /// Type of a column (default: inferred); a column of an existing table is converted to it; repeatable
    #[arg(long = "type", value_name = "COLUMN=TYPE", help_heading = VALUES)]
    pub(super) types: Vec<String>,
    /// Text that means null in every column; repeatable
    #[arg(long = "null", value_name = "TEXT", allow_negative_numbers = true, help_heading = VALUES)]
    nulls: Vec<String>,
    /// Decimal separator, '.' or ',' (default: auto-detect)
    #[arg(long, value_name = "CHARACTER", value_parser = parse_decimal_mark, help_heading = VALUES)]
    decimal_separator: Option<DecimalMark>,
    /// strftime pattern of dates, such as %d/%m/%Y (default: auto-detect); repeatable
    #[arg(long = "date-format", value_name = "PATTERN", value_parser = parse_date_format, help_heading = VALUES)]
    date_formats: Vec<String>,
    /// Character encoding, such as windows-1250 (default: UTF-8, or what a byte-order mark declares)
    #[arg(long, value_name = "NAME", value_parser = parse_encoding, help_heading = VALUES)]
    encoding: Option<&'static Encoding>,

    /// Sheet of an Excel workbook (needed if several sheets have values)
    #[arg(long, value_name = "NAME", help_heading = CSV)]
    sheet: Option<String>,
    /// What to do with the rows, columns, cells and sheets that a workbook hides (needed if it has any)
    #[arg(long, value_enum, value_name = "ACTION", help_heading = CSV)]
    hidden: Option<Hidden>,
    /// Import a workbook's merged, error and uncalculated cells as they are saved: as null where they have no value
    #[arg(long, help_heading = CSV)]
    accept_cells: bool,
    /// Field delimiter; \t is a tab (default: auto-detect)
    #[arg(long, value_name = "CHARACTER", value_parser = parse_character, help_heading = CSV)]
    delimiter: Option<u8>,
    /// Quote character, or 'none' (default: ")
    #[arg(long, value_name = "CHARACTER", value_parser = parse_quote, help_heading = CSV)]
    quote: Option<Quote>,
    /// How quotes inside quoted values are escaped (default: auto-detect)
    #[arg(long, value_enum, value_name = "STYLE", help_heading = CSV)]
    escape: Option<Escape>,
    /// The first row holds the column names (default: auto-detect)
    #[arg(long, conflicts_with = "no_header", help_heading = CSV)]
    header: bool,
    /// The first row is data
    #[arg(long, help_heading = CSV)]
    no_header: bool,
    /// Column names for files without a header; with --header they replace it
    #[arg(long, value_name = "A,B,...", value_delimiter = ',', help_heading = CSV)]
    columns: Vec<String>,
    /// Lines to skip at the start of each file (default: auto-detect titles)
    #[arg(long, value_name = "N", help_heading = CSV)]
    skip_rows: Option<u64>,
    /// Rows to skip at the end of each file (default: auto-detect a total row)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16), help_heading = CSV)]
    skip_footer: Option<u16>,
    /// Import rows of empty fields, repeated headers and total rows too
    #[arg(long, help_heading = CSV)]
    keep_all_rows: bool,
    /// Fill rows that have too few fields with nulls
    #[arg(long, help_heading = CSV)]
    pad_rows: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    Iceberg,
    Delta,
}

#[derive(Clone, Copy, ValueEnum)]
enum Escape {
    Double,
    Backslash,
}

#[derive(Clone, Copy, ValueEnum)]
enum Hidden {
    Include,
    Skip,
}

#[derive(Clone, Copy)]
struct Quote(Option<u8>);

impl ImportArgs {
    /// The files and the table, as typed.
    pub(super) fn words(&self) -> Vec<String> {
        [std::slice::from_ref(&self.first), &self.rest].concat()
    }

    pub(super) fn text_options(&self) -> TextOptions {
        let trimmed = |texts: &[String]| texts.iter().map(|text| text.trim().to_owned()).collect();
        TextOptions {
            encoding: self.encoding,
            delimiter: self.delimiter,
            quote: self.quote.map(|Quote(quote)| quote),
            escape: self.escape.map(|escape| match escape {
                Escape::Double => import::Escape::Double,
                Escape::Backslash => import::Escape::Backslash,
            }),
            has_header: (self.header || self.no_header).then_some(self.header),
            columns: trimmed(&self.columns),
            skip_rows: self.skip_rows,
            skip_footer: self.skip_footer.map(usize::from),
            keeps_all_rows: self.keep_all_rows,
            pads_rows: self.pad_rows,
            nulls: trimmed(&self.nulls),
            decimal_mark: self.decimal_separator,
            date_formats: self.date_formats.clone(),
            sheet: self.sheet.clone(),
            hidden: self.hidden.map(|hidden| match hidden {
                Hidden::Include => import::Hidden::Include,
                Hidden::Skip => import::Hidden::Skip,
            }),
            accepts_cells: self.accept_cells,
            stdin_name: self.stdin_name.clone(),
            ..TextOptions::default()
        }
    }
}

fn parse_character(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"\\t" => Ok(b'\t'),
        [one] if !matches!(one, b'\r' | b'\n') => Ok(*one),
        _ => Err("expected one ASCII character, such as ';' or '|'".to_owned()),
    }
}

fn parse_quote(text: &str) -> Result<Quote, String> {
    match text {
        "none" | "" => Ok(Quote(None)),
        _ => parse_character(text)
            .map(|quote| Quote(Some(quote)))
            .map_err(|_| "expected one ASCII character or 'none'".to_owned()),
    }
}

fn parse_decimal_mark(text: &str) -> Result<DecimalMark, String> {
    match text {
        "." => Ok(DecimalMark::Point),
        "," => Ok(DecimalMark::Comma),
        _ => Err("expected '.' or ','".to_owned()),
    }
}

fn parse_encoding(name: &str) -> Result<&'static Encoding, String> {
    // Python's spellings, such as latin-1 and cp932, beside those of the web.
    let spellings = [
        name.to_owned(),
        name.replace(['-', '_'], ""),
        name.replace('_', "-").replace("-sig", ""),
        name.replace("cp932", "shift_jis").replace("cp936", "gbk").replace("cp949", "euc-kr"),
    ];
    let mut labels = spellings.iter();
    let found = labels.find_map(|label| Encoding::for_label_no_replacement(label.as_bytes()));
    found.ok_or_else(|| {
        "unknown encoding; examples: utf-8, utf-16, windows-1252, iso-8859-2, macintosh, shift_jis, gbk, euc-kr".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delimiters() {
        let check = |text: &str, expected| assert_eq!(parse_character(text).ok(), expected);
        check(";", Some(b';'));
        check("\t", Some(b'\t'));
        check("\\t", Some(b'\t'));
        check("ä", None);
        check("", None);
    }

    #[test]
    fn encodings() {
        for (name, expected) in
            [("latin-1", "windows-1252"), ("utf-8-sig", "UTF-8"), ("cp932", "Shift_JIS")]
        {
            assert_eq!(parse_encoding(name).unwrap().name(), expected);
        }
        assert!(parse_encoding("klingon").is_err());
    }
}
