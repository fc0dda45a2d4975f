//! The work on the columns of a block of CSV rows. Each column sees its values in the file's order, on whichever core is free.

use super::super::profile::Position;
use super::super::record::Block;
use super::super::shape::Shape;
use super::super::values::Values;
use super::super::{TextOptions, threads_for, trim};
use crate::ahead::{Ahead, Weighed};
use crate::batch::Batch;
use crate::problem::Problem;
use lakeport_table_read::low_level::in_parallel;

/// A field in the first pass.
pub(super) struct Profiled<'a> {
    /// Its position in a row.
    pub(super) at: usize,
    pub(super) shape: &'a mut Shape,
    /// A field without a name is a column only if it has values.
    pub(super) is_column: bool,
}

/// A column in the second pass. It is aligned so that no two cores write to one cache line.
#[repr(align(128))]
pub(super) struct Converted<'a> {
    /// Its position in a row.
    pub(super) at: usize,
    pub(super) name: &'a str,
    pub(super) values: Values<'a>,
}

/// Some rows of a batch.
pub(super) struct Piece {
    pub(super) block: Block,
    pub(super) ends_batch: bool,
}

impl Weighed for Piece {
    fn n_bytes(&self) -> usize {
        self.block.n_bytes()
    }
}

/// Adds the values of a block to the profiles. `file` is their position, except for the line.
pub(super) fn profile(
    columns: &mut [Profiled<'_>],
    block: &Block,
    file: Position<'_>,
    options: &TextOptions,
) {
    in_parallel(columns, threads_for(block), |column| column.add(block, file, options));
}

/// Converts the pieces of the next batch. Of several errors, it returns the first in the file.
pub(super) fn convert(
    columns: &mut [Converted<'_>],
    pieces: &mut Ahead<Piece, Problem>,
) -> Result<Option<Batch>, Problem> {
    let mut n_rows = 0;
    for piece in pieces {
        let Piece { block, ends_batch } = piece?;
        let faults = in_parallel(columns, threads_for(&block), |column| column.add(&block));
        if let Some((_, problem)) = faults.into_iter().flatten().min_by_key(|(line, _)| *line) {
            return Err(problem);
        }
        n_rows += block.n_rows();
        if ends_batch {
            let mut arrays = Vec::with_capacity(columns.len());
            for column in columns.iter_mut() {
                arrays.push((column.name.to_owned(), column.values.finish()?));
            }
            return Ok(Some(Batch { n_rows, columns: arrays }));
        }
    }
    Ok(None)
}

impl Profiled<'_> {
    fn add(&mut self, block: &Block, file: Position<'_>, options: &TextOptions) {
        let at = self.at;
        if !self.is_column {
            self.is_column = block.rows().any(|row| !trim(row.shown_cell(at).1.text).is_empty());
        }
        let Some(profile) = self.shape.profile() else { return };
        let is_sheet = file.delimiter.is_none();
        for row in block.rows() {
            let (shown, cell) = row.shown_cell(at);
            let position = Position { line: row.line, ..file };
            profile.add(cell, position, options);
            if is_sheet && !options.is_null(cell) {
                profile.add_shown(shown, cell.text, position);
            }
        }
    }
}

impl Converted<'_> {
    /// Stops at the first value that does not fit, and returns its line and the error.
    fn add(&mut self, block: &Block) -> Option<(u64, Problem)> {
        for row in block.rows() {
            if self.at >= row.len() {
                self.values.push_null();
            } else if let Err(problem) = self.values.push(row.shown_cell(self.at).1) {
                let position = format!("line {}, column '{}'", row.line, self.name);
                return Some((row.line, problem.at(position)));
            }
        }
        None
    }
}
