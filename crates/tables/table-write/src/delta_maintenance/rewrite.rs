//! Has a worker make one file of several, and keeps that in a temporary file.

use super::compact::SkippedFile;
use super::merge::{Layout, Merge, Merged};
use super::plan::OldFile;
use super::read::{FileReader, reason};
use super::{MaintenanceError, temporary_file};
use crate::fault::{Fault, sift};
use lakeport_table_read::low_level::Files;
use lakeport_table_read::{Error, LocalFile};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

pub(super) struct Rewrite {
    pub(super) files: Files,
    pub(super) layout: Arc<Layout>,
    /// The folder for the new file.
    pub(super) scratch: PathBuf,
}

#[derive(Default)]
pub(super) struct Outcome {
    /// The files whose live rows are in the new file. Empty if a single file that is not due was left.
    pub(super) rewritten: Vec<OldFile>,
    /// The new file and its statistics; `None` if it is not needed.
    pub(super) new: Option<(LocalFile, String)>,
    pub(super) left: Left,
}

/// The files that stay as they are, by cause.
#[derive(Default)]
pub(super) struct Left {
    /// They exceed a worker's memory, or crash it.
    pub(super) undecodable: Vec<SkippedFile>,
    /// A rewrite would lose some of their values.
    pub(super) blocked: Vec<SkippedFile>,
    /// They are missing or invalid.
    pub(super) damaged: Vec<SkippedFile>,
}

impl Left {
    pub(super) fn extend(&mut self, more: Self) {
        self.undecodable.extend(more.undecodable);
        self.blocked.extend(more.blocked);
        self.damaged.extend(more.damaged);
    }

    fn add(&mut self, old: OldFile, error: Error) {
        let path = old.path;
        if let Error::Undecodable { why, .. } = error {
            let reason = format!("it can't be decoded: {why}");
            self.undecodable.push(SkippedFile { path, reason });
        } else {
            self.damaged.push(SkippedFile { path, reason: reason(error) });
        }
    }
}

impl Rewrite {
    /// Writes the live rows of a group into a new file. A file that can't be read does not block the others. Blocks.
    pub(super) fn run(&self, group: Vec<OldFile>) -> Result<Outcome, MaintenanceError> {
        let sifted = sift(group, |group| self.merge(group))?;
        let mut outcome = Outcome::default();
        sifted.faulty.into_iter().for_each(|(old, error)| outcome.left.add(old, error));
        let Some((new, merged)) = sifted.output? else {
            return Ok(outcome);
        };
        let mut blocked: BTreeMap<usize, String> = merged.blocked.into_iter().collect();
        for (at, old) in sifted.files.into_iter().enumerate() {
            match blocked.remove(&at) {
                Some(reason) => outcome.left.blocked.push(SkippedFile { path: old.path, reason }),
                None => outcome.rewritten.push(old),
            }
        }
        if gains_nothing(&outcome.rewritten) {
            outcome.rewritten.clear();
        } else {
            outcome.new = merged.stats.map(|stats| (new, stats));
        }
        Ok(outcome)
    }

    /// Runs one task. Its result is `None` if the files are not worth one.
    fn merge(
        &self,
        group: &[OldFile],
    ) -> Result<Result<Option<(LocalFile, Merged)>, Fault>, MaintenanceError> {
        if gains_nothing(group) {
            return Ok(Ok(None));
        }
        let mut new = temporary_file(&self.scratch)?;
        let task = Merge { layout: Arc::clone(&self.layout), files: group.to_vec() };
        let mut running = self.files.start(&task)?;
        let output = loop {
            match running.receive() {
                Ok(Some(piece)) => new
                    .write_all(&piece.body)
                    .map_err(|error| MaintenanceError::local(&self.scratch, error))?,
                Ok(None) => break running.finish(),
                Err(error) => break Err(error),
            }
        };
        let reader = FileReader(&self.files);
        let position = |key: &str| group.iter().position(|old| reader.uses(old, key));
        let merged = output.unwrap_or_else(|error| Err(Fault::of_task(error, position)));
        Ok(merged.map(|merged| Some((new, merged))))
    }
}

fn gains_nothing(files: &[OldFile]) -> bool {
    files.len() < 2 && !files.iter().any(OldFile::is_due)
}
