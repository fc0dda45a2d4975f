//! What calamine does not report about a sheet: number formats, hidden rows and columns, and which cells are formulas.

use super::formats::Format;
use super::{CellPosition, FileReader, SHEET_SIZE};
use crate::problem::Problem;
use lakeport_table_read::LocalFile;
use quick_xml::XmlVersion;
use quick_xml::events::{BytesStart, Event};
use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Take};
use std::rc::Rc;
use std::str::FromStr;
use zip::ZipArchive;

pub(super) const WORKBOOK_PATH: &str = "xl/workbook.xml";
pub(super) const WORKBOOK_RELATIONSHIPS_PATH: &str = "xl/_rels/workbook.xml.rels";
const STYLES_PATH: &str = "xl/styles.xml";
const STRINGS_PATH: &str = "xl/sharedStrings.xml";
/// Most cell styles, and most number formats. Excel allows 65,490 styles.
const STYLES_MAX: usize = 1 << 18;
/// Largest tag or text. A cell has at most 32,767 characters.
const EVENT_BYTES_MAX: u64 = 16 << 20;

pub(super) struct Markup {
    archive: ZipArchive<FileReader>,
    sheet_path: String,
    /// By a cell's style.
    formats: Vec<Rc<Format>>,
    /// Whether the writer asked Excel to calculate all formulas when it opens the file.
    pub(super) asks_for_calculation: bool,
    pub(super) is_1904: bool,
}

/// The markup of one cell.
pub(super) struct Marks<'a> {
    pub(super) format: &'a Format,
    pub(super) is_formula: bool,
    pub(super) is_in_hidden_row: bool,
    pub(super) is_in_hidden_column: bool,
}

/// Reads the cells of the sheet in step with calamine.
pub(super) struct MarkReader<'a> {
    part: Part<'a>,
    formats: &'a [Rc<Format>],
    pub(super) hidden_columns: Vec<bool>,
    is_row_hidden: bool,
    /// For each column, the row below its last array formula. Only the first cell of an array has the formula.
    array_ends: Vec<u32>,
}

/// One XML file of the archive.
pub(super) struct Part<'a> {
    reader: quick_xml::Reader<Take<Box<dyn BufRead + 'a>>>,
    buffer: Vec<u8>,
}

impl<'a> Part<'a> {
    /// A missing part is empty.
    pub(super) fn open(
        archive: &'a mut ZipArchive<FileReader>,
        path: &str,
    ) -> Result<Self, Problem> {
        let input: Box<dyn BufRead + 'a> = match index_of(archive, path) {
            Some(index) => {
                Box::new(BufReader::new(archive.by_index(index).map_err(Problem::damaged)?))
            }
            None => Box::new(std::io::empty()),
        };
        let mut reader = quick_xml::Reader::from_reader(input.take(EVENT_BYTES_MAX));
        reader.config_mut().expand_empty_elements = true;
        reader.config_mut().check_end_names = false;
        Ok(Self { reader, buffer: Vec::new() })
    }

    /// Visits each start tag with its name, until an element named `last` or the part ends.
    pub(super) fn read_through(
        &mut self,
        last: &str,
        mut visit: impl FnMut(&str, &BytesStart<'_>),
    ) -> Result<(), Problem> {
        loop {
            self.buffer.clear();
            self.reader.get_mut().set_limit(EVENT_BYTES_MAX);
            let event = self.reader.read_event_into(&mut self.buffer);
            if self.reader.get_ref().limit() == 0 {
                return Err(Problem::damaged("a cell or tag is larger than 16 MiB"));
            }
            match event.map_err(Problem::damaged)? {
                Event::Start(tag) => visit(tag.local_name().into_inner(), &tag),
                Event::End(tag) if tag.local_name().into_inner() == last => return Ok(()),
                Event::Eof => return Ok(()),
                _ => {}
            }
        }
    }
}

/// Finds the same part as calamine: the last with this path, in any case and with either separator.
pub(super) fn index_of(archive: &ZipArchive<FileReader>, path: &str) -> Option<usize> {
    let matches =
        |name: &[u8]| String::from_utf8_lossy(name).replace('\\', "/").eq_ignore_ascii_case(path);
    archive
        .file_names_raw()
        .enumerate()
        .filter_map(|(index, name)| matches(name).then_some(index))
        .last()
}

pub(super) fn attribute<T: FromStr>(tag: &BytesStart<'_>, name: &str) -> Option<T> {
    let mut all = tag.attributes();
    let found =
        all.with_checks(false).flatten().find(|one| one.key.local_name().into_inner() == name)?;
    found.normalized_value(XmlVersion::Implicit1_0).ok()?.parse().ok()
}

fn is_set(tag: &BytesStart<'_>, name: &str) -> bool {
    matches!(attribute::<String>(tag, name).as_deref(), Some("1" | "true"))
}

/// Of a row or column, whose height or width is the attribute `size`.
fn is_hidden(tag: &BytesStart<'_>, size: &str) -> bool {
    is_set(tag, "hidden") || attribute::<f64>(tag, size) == Some(0.0)
}

/// The last row and column of a range such as `B2:C7`, from 1.
fn range_end(range: &str) -> Option<(u32, usize)> {
    let (_, end) = range.split_once(':')?;
    let n_letters = end.bytes().take(3).take_while(u8::is_ascii_uppercase).count();
    let (letters, row) = end.split_at(n_letters);
    let column = letters.bytes().fold(0, |sum, letter| sum * 26 + usize::from(letter - b'A') + 1);
    Some((row.parse().ok()?, column))
}

impl Markup {
    pub(super) fn open(file: &LocalFile, sheet: &str) -> Result<Self, Problem> {
        let mut archive = ZipArchive::new(file.reader(0)).map_err(Problem::damaged)?;
        let mut id = None::<String>;
        let mut target = None::<String>;
        let mut asks_for_calculation = false;
        let mut is_1904 = false;
        Part::open(&mut archive, WORKBOOK_PATH)?.read_through(
            "workbook",
            |name, tag| match name {
                "sheet"
                    if id.is_none()
                        && attribute::<String>(tag, "name").as_deref() == Some(sheet) =>
                {
                    id = attribute(tag, "id");
                }
                "calcPr" => asks_for_calculation = is_set(tag, "fullCalcOnLoad"),
                "workbookPr" => is_1904 |= is_set(tag, "date1904"),
                _ => {}
            },
        )?;
        Part::open(&mut archive, WORKBOOK_RELATIONSHIPS_PATH)?.read_through(
            "Relationships",
            |_, tag| {
                if attribute::<String>(tag, "Id") == id {
                    target = attribute(tag, "Target");
                }
            },
        )?;
        // calamine also finds parts at unusual paths. Without their markup, dates would become numbers.
        let sheet_path = target
            .map(|path| format!("xl/{}", path.trim_start_matches('/').trim_start_matches("xl/")))
            .filter(|path| index_of(&archive, path).is_some())
            .ok_or_else(|| {
                Problem::new(
                    "the sheet is missing, or is not where Excel stores it",
                    "save the workbook again in Excel, or save the sheet as CSV",
                )
            })?;
        let formats = read_formats(&mut archive)?;
        Ok(Self { archive, sheet_path, formats, asks_for_calculation, is_1904 })
    }

    /// Validates the parts that determine the values. A checksum is compared at the end of its part, which parsers don't reach.
    pub(super) fn verify_checksums(&mut self) -> Result<(), Problem> {
        let shared = [WORKBOOK_PATH, WORKBOOK_RELATIONSHIPS_PATH, STYLES_PATH, STRINGS_PATH];
        for path in shared.into_iter().chain([self.sheet_path.as_str()]) {
            if let Some(index) = index_of(&self.archive, path) {
                let mut part = self.archive.by_index(index).map_err(Problem::damaged)?;
                std::io::copy(&mut part, &mut std::io::sink()).map_err(Problem::damaged)?;
            }
        }
        Ok(())
    }

    pub(super) fn reader(&mut self) -> Result<MarkReader<'_>, Problem> {
        Ok(MarkReader {
            part: Part::open(&mut self.archive, &self.sheet_path)?,
            formats: &self.formats,
            hidden_columns: vec![false; SHEET_SIZE.1 as usize],
            is_row_hidden: false,
            array_ends: vec![0; SHEET_SIZE.1 as usize],
        })
    }
}

fn read_formats(archive: &mut ZipArchive<FileReader>) -> Result<Vec<Rc<Format>>, Problem> {
    let mut by_id = HashMap::<u32, Rc<Format>>::new();
    let mut formats = Vec::new();
    let mut is_in_cell_styles = false;
    let mut is_full = false;
    Part::open(archive, STYLES_PATH)?.read_through("cellXfs", |name, tag| {
        let id = attribute::<u32>(tag, "numFmtId").unwrap_or(0);
        match name {
            _ if by_id.len().max(formats.len()) > STYLES_MAX => is_full = true,
            "numFmt" => {
                let code = attribute::<String>(tag, "formatCode").filter(|code| !code.is_empty());
                by_id.extend(code.map(|code| (id, Rc::new(Format::parse(&code)))));
            }
            "cellXfs" => is_in_cell_styles = true,
            "xf" if is_in_cell_styles => {
                formats
                    .push(by_id.entry(id).or_insert_with(|| Rc::new(Format::built_in(id))).clone());
            }
            _ => {}
        }
    })?;
    if is_full {
        Err(Problem::new(
            format!("the workbook has more than {STYLES_MAX} cell styles"),
            "save the sheet as CSV",
        ))
    } else {
        Ok(formats)
    }
}

impl<'a> MarkReader<'a> {
    /// The marks of the next cell, which calamine found at this position.
    pub(super) fn read(&mut self, position: CellPosition) -> Result<Marks<'a>, Problem> {
        let (row, column) = position;
        let mut style = None::<usize>;
        let mut is_formula = false;
        let column = column as usize;
        self.part.read_through("c", |name, tag| match name {
            "col" if is_hidden(tag, "width") => {
                let [min, max] =
                    ["min", "max"].map(|end| attribute::<usize>(tag, end).unwrap_or(0));
                let columns = self.hidden_columns.iter_mut().take(max).skip(min.saturating_sub(1));
                columns.for_each(|is_hidden| *is_hidden = true);
            }
            "row" => self.is_row_hidden = is_hidden(tag, "ht"),
            "c" => style = attribute(tag, "s"),
            "f" => {
                is_formula = true;
                if attribute::<String>(tag, "t").as_deref() == Some("array")
                    && let Some(range) = attribute::<String>(tag, "ref")
                    && let Some((last_row, last_column)) = range_end(&range)
                {
                    let ends = self.array_ends.iter_mut().take(last_column).skip(column);
                    ends.for_each(|end| *end = last_row);
                }
            }
            _ => {}
        })?;
        let formats: &'a [Rc<Format>] = self.formats;
        Ok(Marks {
            format: match style.and_then(|style| formats.get(style)) {
                Some(format) => format.as_ref(),
                None => &Format::General,
            },
            is_formula: is_formula || self.array_ends.get(column).is_some_and(|end| row < *end),
            is_in_hidden_row: self.is_row_hidden,
            is_in_hidden_column: self.hidden_columns.get(column) == Some(&true),
        })
    }
}
