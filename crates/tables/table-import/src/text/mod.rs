//! CSV, JSON and Excel files.
//!
//! A file is read twice. The first pass finds its encoding and layout and records what the values of each column look like
//! ([`profile`]); the second converts the values ([`values`]). Neither holds more than one batch of rows in memory.
//!
//! **Invariant:** a column gets a type only if every value converts to it in one way. Otherwise it stays text, and the user is
//! told why.

mod cautions;
pub(crate) mod choices;
pub(crate) mod csv;
pub(crate) mod decode;
mod doubts;
pub(crate) mod json;
mod layout;
mod number;
pub(crate) mod profile;
mod reading;
pub(crate) mod shape;
pub(crate) mod temporal;
mod tokens;
pub(crate) mod values;
mod verdict;
mod xlsx;

pub use choices::Choices;
pub use number::DecimalMark;
pub use tokens::Escape;
pub(crate) use verdict::Reading;
pub use xlsx::Hidden;

use super::problem::Problem;
use encoding_rs::Encoding;
use std::io;

/// Largest CSV or JSON record. An unclosed quote would otherwise load the rest of the file into memory.
const RECORD_BYTES_MAX: usize = 128 << 20;
/// Bytes of text after which a batch of rows is complete, even if it has few rows.
const BATCH_BYTES: usize = 32 << 20;
/// Most columns of a file.
const COLUMNS_MAX: usize = 100_000;

/// How text files are read. Whatever is not set is detected.
#[derive(Clone, Debug, Default)]
pub struct TextOptions {
    pub encoding: Option<&'static Encoding>,
    pub delimiter: Option<u8>,
    /// The inner `None` turns quoting off.
    pub quote: Option<Option<u8>>,
    pub escape: Option<Escape>,
    pub has_header: Option<bool>,
    /// Column names that replace the header's.
    pub columns: Vec<String>,
    /// Lines to skip at the start of each file.
    pub skip_rows: Option<u64>,
    /// Rows to skip at the end of each file.
    pub skip_footer: Option<usize>,
    /// Whether rows of empty fields, repeated headers and total rows are data.
    pub keeps_all_rows: bool,
    /// Whether short rows are filled with nulls.
    pub pads_rows: bool,
    /// Texts that mean null.
    pub nulls: Vec<String>,
    pub decimal_mark: Option<DecimalMark>,
    /// strftime patterns of dates.
    pub date_formats: Vec<String>,
    pub sheet: Option<String>,
    /// Without a choice, what a workbook hides is imported with a warning.
    pub hidden: Option<Hidden>,
    /// The name of the file on standard input.
    pub stdin_name: Option<String>,
    /// How the table's first files were read. An import into an existing table fills it.
    pub stored: Choices,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cell<'a> {
    pub(crate) text: &'a str,
    pub(crate) origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A CSV field without quotes.
    Bare,
    /// A CSV field in quotes.
    Quoted,
    /// A value that its source declares to be a string.
    String,
    /// A JSON number or boolean, or a cell of a workbook that is not text.
    Literal,
}

/// Why a pass over a file stopped. The first two may be cured by reading the file differently.
#[derive(Debug)]
enum Fault {
    Encoding { line: u64 },
    Quote(tokens::BadQuote),
    Other(Problem),
}

impl TextOptions {
    /// Whether a value is null in a column of any type.
    fn is_null(&self, cell: Cell<'_>) -> bool {
        match (cell.origin, cell.text) {
            (Origin::Bare | Origin::Quoted, "") | (Origin::Bare, r"\N") => true,
            _ => self.nulls.iter().any(|null| null == cell.text.trim()),
        }
    }
}

/// Whether a value is a common spelling of null. These count only in columns that are not text: "NA" is also Namibia.
fn is_null_marker(text: &str) -> bool {
    const MARKERS: [&str; 9] =
        ["NA", "N/A", "#N/A", "<NA>", "NULL", "(null)", "None", "NaT", r"\N"];
    MARKERS.iter().any(|m| m.eq_ignore_ascii_case(text))
}

fn is_nan(text: &str) -> bool {
    text.eq_ignore_ascii_case("nan")
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
}

impl Fault {
    /// A read error while at `line`.
    fn reading(error: &io::Error, line: u64) -> Self {
        if decode::is_undecodable(error) {
            Self::Encoding { line }
        } else {
            Self::Other(Problem::damaged(error))
        }
    }

    fn into_problem(self) -> Problem {
        match self {
            Self::Encoding { line } => Problem::new(
                format!("line {line}: invalid character for the file's encoding"),
                "name the encoding with --encoding, or convert the file to UTF-8",
            ),
            Self::Quote(quote) => quote.problem(&[]),
            Self::Other(problem) => problem,
        }
    }
}

impl From<Problem> for Fault {
    fn from(problem: Problem) -> Self {
        Self::Other(problem)
    }
}
