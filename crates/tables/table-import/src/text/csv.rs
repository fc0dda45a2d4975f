//! The two passes over a CSV file, or over the CSV copy of a sheet.

mod columns;
mod rows;
mod totals;

use super::decode::{Decoded, encoding_of};
use super::layout::{self, Layout, Sample, is_typed};
use super::profile::Position;
use super::record::{Block, Record};
use super::shape::Fields;
use super::tokens::{Dialect, Escape};
use super::values::Values;
use super::{BATCH_BYTES, Fault, Origin, TextOptions, xlsx};
use crate::ImportError;
use crate::Progress;
use crate::ahead::ahead;
use crate::batch::{BATCH_ROWS, Destination, Sink};
use crate::inputs::{Input, InputFormat};
use crate::notes::Notes;
use crate::problem::{Answer, Problem, printable};
use columns::{Converted, Piece, Profiled};
use encoding_rs::Encoding;
use lakeport_diagnostics::{Advice, counted};
use lakeport_table_read::LocalFile;
use rows::Rows;
use std::collections::VecDeque;
use totals::Total;

/// A CSV file after the first pass.
pub(crate) struct CsvFile {
    /// The copy that is read in place of a workbook.
    sheet: Option<LocalFile>,
    encoding: &'static Encoding,
    layout: Layout,
    /// The fields that become columns, by position and name.
    columns: Vec<(usize, String)>,
    pub(crate) n_rows: u64,
}

#[derive(Clone, Copy)]
struct Pass<'a> {
    input: &'a Input,
    file: &'a LocalFile,
    options: &'a TextOptions,
    encoding: &'static Encoding,
    progress: Option<&'a dyn Progress>,
}

/// One attempt at the first pass. Its findings count only if it reaches the end of the file.
struct Scan<'a> {
    pass: Pass<'a>,
    layout: Layout,
    fields: Fields,
    names: Vec<String>,
    /// What became of duplicate names.
    renamed: Vec<String>,
    /// For each field of a row, whether it is a column.
    are_columns: Vec<bool>,
    /// The rows that are not profiled yet.
    block: Block,
    n_rows: u64,
    header_has_quotes: bool,
    swallowed: Option<Swallowed>,
    odd_rows: totals::OddRows,
}

/// How likely a quoted value that spans lines consists of rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Swallowed {
    /// The lines have as many fields as rows.
    Perhaps,
    /// They also start with a number or date, like the row that holds them.
    Surely,
}

impl CsvFile {
    /// Reads the whole file and adds its values to the profiles in `fields`.
    pub(crate) fn scan(
        input: &Input,
        options: &TextOptions,
        fields: &mut Fields,
        notes: &Notes,
        progress: &dyn Progress,
    ) -> Result<Self, Problem> {
        options.stored.report(true, notes);
        let expected = match input.extension().as_str() {
            "tsv" | "tab" => Some(b'\t'),
            _ => options.stored.delimiter(),
        };
        let mut options = options.clone();
        let mut sheet = None::<LocalFile>;
        if input.format == InputFormat::Xlsx {
            sheet = Some(xlsx::to_csv(input, &options, notes)?);
            progress.add(input.size);
            (options.delimiter, options.encoding) = (Some(b','), Some(encoding_rs::UTF_8));
            (options.quote, options.escape) = (None, Some(Escape::Double));
        }
        let options = &options;
        let is_sheet = sheet.is_some();
        let file = sheet.as_ref().unwrap_or(&input.file);
        let encoding = encoding_of(file, &input.name, options, notes)?;
        let sample = Sample::read(Decoded::open(file, encoding, None)?, is_sheet);
        let layout = sample.and_then(|sample| layout::detect(&sample, expected, options));
        let mut layout = layout.map_err(Fault::into_problem)?;
        // They are asked first, because the wrong answer may be why the scan fails.
        for question in std::mem::take(&mut layout.questions) {
            notes.ask_about(&input.name, question);
        }
        let progress = (!is_sheet).then_some(progress);
        let pass = Pass { input, file, options, encoding, progress };
        let mut scan = pass.scan(&layout, fields).map_err(Fault::into_problem)?;
        for question in std::mem::take(&mut scan.layout.questions) {
            notes.ask_about(&input.name, question);
        }
        for note in std::mem::take(&mut scan.layout.notes) {
            notes.info_about(&input.name, note);
        }
        for text in scan.renamed {
            notes.warn_about(&input.name, Advice::ColumnsDiffer, text);
        }
        let columns = scan.names.into_iter().enumerate();
        let columns = columns.filter(|(at, _)| scan.are_columns[*at]).collect();
        *fields = scan.fields;
        let layout = scan.layout;
        let n_rows = scan.n_rows;
        Ok(Self { sheet, encoding, layout, columns, n_rows })
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|(_, name)| name.as_str())
    }

    pub(crate) fn description(&self) -> String {
        if self.sheet.is_some() {
            return "Converting an Excel sheet to Parquet".to_owned();
        }
        let dialect = self.layout.dialect;
        let quoting = match (dialect.quote, dialect.escape) {
            (None, _) => ", no quoting",
            (_, Escape::Backslash) => ", backslash escapes",
            (_, Escape::Double) => "",
        };
        let padding = if dialect.trims { ", spaces trimmed" } else { "" };
        let delimiter = rendered(dialect.delimiter);
        format!("Converting CSV (delimiter {delimiter}{quoting}{padding}) to Parquet")
    }

    /// Converts the rows and passes them on in batches.
    pub(crate) fn read(
        &self,
        input: &Input,
        to: &Destination<'_>,
        sink: Sink<'_>,
    ) -> Result<(), ImportError> {
        let in_file = |problem: Problem| problem.in_file(&input.name);
        let of_fault = |fault: Fault| in_file(fault.into_problem());
        let pass = Pass {
            input,
            file: self.sheet.as_ref().unwrap_or(&input.file),
            options: to.options,
            encoding: self.encoding,
            progress: self.sheet.is_none().then_some(to.progress),
        };
        let mut rows = Rows::open(pass, &self.layout).map_err(of_fault)?;
        let n_columns = self.columns.len();
        let mut converted = Vec::with_capacity(n_columns);
        for (at, name) in &self.columns {
            let (field, readings) = to.column(name).map_err(in_file)?;
            let values = Values::new(field.data_type(), readings.scalar(), to.options);
            converted.push(Converted { at: *at, name, values });
        }
        let mut record = Record::default();
        let mut block = Block::default();
        let mut n_left = self.n_rows;
        // These count the rows and bytes of the open batch.
        let mut n_rows = 0;
        let mut n_bytes = 0;
        let split = move || -> Result<Option<Piece>, Problem> {
            let mut ends_batch = false;
            while !ends_batch
                && !block.is_full()
                && n_left > 0
                && rows.next(&mut record).map_err(Fault::into_problem)?
            {
                block.push(&record, n_columns);
                n_left -= 1;
                n_rows += 1;
                n_bytes += record.n_bytes(n_columns);
                ends_batch = n_rows == BATCH_ROWS || n_bytes >= BATCH_BYTES || n_left == 0;
            }
            if ends_batch {
                n_rows = 0;
                n_bytes = 0;
            }
            Ok(block.take().map(|block| Piece { block, ends_batch }))
        };
        ahead(split, |mut pieces| {
            let convert = move || columns::convert(&mut converted, &mut pieces);
            ahead(convert, |mut batches| {
                batches.try_for_each(|batch| sink(batch.map_err(in_file)?))
            })
        })?;
        if self.sheet.is_some() {
            to.progress.add(input.size);
        }
        Ok(())
    }
}

fn rendered(delimiter: u8) -> String {
    format!("'{}'", printable(&char::from(delimiter).to_string()))
}

impl<'a> Pass<'a> {
    /// Scans with standard quoting. If that fails, tries the other ways of quoting that leave no doubt about the values.
    fn scan(self, layout: &Layout, fields: &Fields) -> Result<Scan<'a>, Fault> {
        let attempt = |dialect: Dialect| {
            let mut scan = Scan {
                pass: self,
                layout: Layout { dialect, ..layout.clone() },
                fields: Fields::default(),
                names: Vec::new(),
                renamed: Vec::new(),
                are_columns: Vec::new(),
                block: Block::default(),
                n_rows: 0,
                header_has_quotes: false,
                swallowed: None,
                odd_rows: totals::OddRows::default(),
            };
            let mut copy = fields.clone();
            let done = scan.run(&mut copy);
            (done, Scan { fields: copy, ..scan })
        };
        let escape = Escape::Backslash;
        let quote = None;
        let (done, first) = attempt(layout.dialect);
        // Most programs that write TSV never quote, so a quote in such a file is part of the value.
        let may_be_literal = layout.dialect.delimiter == b'\t'
            && self.options.quote.is_none()
            && !first.header_has_quotes;
        let literal = Dialect { quote, ..layout.dialect };
        let bad_quote = match done {
            Err(Fault::Quote(bad_quote)) => bad_quote,
            Ok(()) if may_be_literal && first.swallowed == Some(Swallowed::Surely) => {
                let (done, scan) = attempt(literal);
                return Ok(if done.is_ok() { scan } else { first });
            }
            other => return other.map(|()| first),
        };
        let may_escape = self.options.escape.is_none() && !bad_quote.follows_escapes;
        let others = [
            may_escape.then_some(Dialect { escape, ..layout.dialect }),
            (may_be_literal && !bad_quote.follows_escapes).then_some(literal),
        ];
        for dialect in others.into_iter().flatten() {
            match attempt(dialect) {
                (Ok(()), scan) => return Ok(scan),
                (Err(fault @ Fault::Encoding { .. }), _) => return Err(fault),
                _ => {}
            }
        }
        Err(bad_quote.problem(&first.names).into())
    }
}

impl Scan<'_> {
    fn run(&mut self, fields: &mut Fields) -> Result<(), Fault> {
        let Pass { input, options, .. } = self.pass;
        let mut rows = Rows::open(self.pass, &self.layout)?;
        let Some(first) = rows.first().cloned() else {
            return Ok(());
        };
        self.header_has_quotes = (0..first.len()).any(|at| first.cell(at).origin == Origin::Quoted);
        let (names, are_named): (Vec<_>, Vec<_>) =
            rows.names(&mut self.renamed)?.into_iter().unzip();
        let indices = Vec::from_iter(names.iter().map(|name| fields.index_of(name, 0)));
        self.names = names;
        let shapes = fields.select(&indices).into_iter().zip(are_named).enumerate();
        let profiled = shapes.map(|(at, (shape, is_column))| Profiled { at, shape, is_column });
        let mut profiled = Vec::from_iter(profiled);
        let dialect = self.layout.dialect;
        let delimiter = (!dialect.is_sheet).then_some(dialect.delimiter);
        let file = Position { file: &input.name, line: 0, delimiter };
        let mut profile = |block: Block| columns::profile(&mut profiled, &block, file, options);
        let mut held = VecDeque::new();
        let split = || self.next_block(&mut rows, &mut held);
        ahead(split, |mut blocks| blocks.try_for_each(|block| block.map(&mut profile)))?;
        if options.skip_footer.is_none() {
            let question = self.add_last(held.make_contiguous(), &mut rows, &mut profile)?;
            self.layout.questions.extend(question);
        }
        if let Some(block) = self.block.take() {
            profile(block);
        }
        self.are_columns = profiled.iter().map(|field| field.is_column).collect();
        if !options.keeps_all_rows && self.layout.questions.is_empty() {
            let question = self.odd_rows.question(self.n_rows, options.skip_footer.is_some());
            self.layout.questions.extend(question);
        }
        self.layout.notes.extend(rows.notes());
        Ok(())
    }

    /// Reads and checks the next rows. The last ones stay in `held` until it is known whether they are a footer.
    fn next_block(
        &mut self,
        rows: &mut Rows<'_>,
        held: &mut VecDeque<Record>,
    ) -> Result<Option<Block>, Fault> {
        let n_held = self.pass.options.skip_footer.unwrap_or(totals::FOOTER_ROWS_MAX);
        let mut record = Record::default();
        while !self.block.is_full() && rows.next(&mut record)? {
            held.push_back(std::mem::take(&mut record));
            if held.len() > n_held {
                record = held.pop_front().unwrap_or_default();
                rows.check_width(&record, false)?;
                self.add(&record);
            }
        }
        Ok(self.block.take())
    }

    /// Adds the last rows of the file, except for a total and the notes below it. Asks if others may be a footer.
    ///
    /// `profile` takes the blocks that they fill, so that long rows are not all in memory twice.
    fn add_last(
        &mut self,
        last: &[Record],
        rows: &mut Rows<'_>,
        mut profile: impl FnMut(Block),
    ) -> Result<Option<Problem>, Fault> {
        let options = self.pass.options;
        let stored = &options.stored;
        let above_notes = last.iter().rposition(|row| !totals::is_note(row));
        let candidate = above_notes.filter(|_| !options.keeps_all_rows || stored.reuses_all_rows);
        let mut n_footer = 0;
        for (at, record) in last.iter().enumerate() {
            let n_below = last.len() - at - 1;
            let total = if candidate == Some(at) { totals::total(record, self)? } else { None };
            if total == Some(Total::Labelled) && !options.keeps_all_rows {
                self.layout.notes.push(totals::skipped(record, n_below));
                n_footer = n_below + 1;
                break;
            }
            if total.is_some() {
                let message = format!("line {} may be a total row", record.line);
                return Ok(Some(totals::footer_question(message, n_below as u64 + 1)));
            }
            rows.check_width(record, n_below == 0)?;
            self.add(record);
            if self.block.is_full()
                && let Some(block) = self.block.take()
            {
                profile(block);
            }
        }
        let earlier = stored.layout.skip_footer.filter(|n| usize::from(*n) > n_footer);
        Ok(earlier.zip(last.last()).map(|(n_rows, last)| {
            let message = format!(
                "the table's first import skipped a footer of {}, and line {} may be a footer or data",
                counted(n_rows.into(), "row"),
                last.line
            );
            totals::footer_question(message, n_rows.into())
        }))
    }

    fn add(&mut self, record: &Record) {
        self.odd_rows.add(record, self.n_rows);
        self.n_rows += 1;
        self.block.push(record, self.names.len());
        let is_open = self.pass.options.quote.is_none() && self.swallowed.is_none();
        if record.last_line > record.line && is_open {
            self.check_swallowed_rows(record);
        }
    }

    /// Two stray quotes make valid CSV in which the rows between them are one value. Asks where a value looks like that.
    fn check_swallowed_rows(&mut self, record: &Record) {
        let delimiter = char::from(self.layout.dialect.delimiter);
        let width = record.len();
        let holds_rows = |at: &usize| {
            let lines: Vec<&str> = record.cell(*at).text.lines().collect();
            let starts_alike = |line: &&str| {
                let first = line.split(delimiter).next().unwrap_or_default();
                *at == 0 || is_typed(first) == is_typed(record.cell(0).text)
            };
            let n_delimiters = lines.iter().map(|line| line.matches(delimiter).count());
            width > 1
                && lines.len() > 1
                && n_delimiters.sum::<usize>() == (lines.len() - 1) * (width - 1)
                && lines[1..].iter().all(starts_alike)
        };
        if let Some(name) = (0..width).find(holds_rows).and_then(|at| self.names.get(at)) {
            self.swallowed = Some(if is_typed(record.cell(0).text) {
                Swallowed::Surely
            } else {
                Swallowed::Perhaps
            });
            let message = format!(
                "line {}, column '{}': a quoted value spans {} that look like rows",
                record.line,
                printable(name),
                counted(record.last_line - record.line + 1, "line"),
            );
            let answers = [
                Answer::new("quote", "none", "read quotes as ordinary characters"),
                Answer::new("quote", "\"", "read one value"),
            ];
            self.layout.questions.push(Problem::question(message, answers));
        }
    }
}
