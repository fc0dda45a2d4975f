//! What the user is told about the input: decisions that were made, and doubts that an option can settle.

use super::Reporter;
use lakeport_diagnostics::counted;
use std::cell::RefCell;

/// Most distinct messages of each kind that are kept.
const NOTES_MAX: usize = 200;

/// Collects messages, so that one that holds for a thousand files is printed once.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    infos: RefCell<List>,
    warnings: RefCell<List>,
}

#[derive(Debug, Default)]
struct List {
    notes: Vec<Note>,
    n_dropped: u64,
}

#[derive(Debug)]
struct Note {
    /// The first file that it is about.
    file: Option<String>,
    n_other_files: u64,
    text: String,
}

impl List {
    fn add(&mut self, file: Option<&str>, text: String) {
        if let Some(known) = self.notes.iter_mut().find(|note| note.text == text) {
            known.n_other_files += u64::from(known.file.as_deref() != file);
        } else if self.notes.len() < NOTES_MAX {
            self.notes.push(Note { file: file.map(str::to_owned), n_other_files: 0, text });
        } else {
            self.n_dropped += 1;
        }
    }

    fn take(&mut self) -> Vec<String> {
        let Self { notes, n_dropped } = std::mem::take(self);
        let lines = notes.into_iter().map(|note| match (note.file, note.n_other_files) {
            (None, _) => note.text,
            (Some(file), 0) => format!("{file}: {}", note.text),
            (Some(file), n) => {
                format!("{file} and {}: {}", counted(n, "other file"), note.text)
            }
        });
        let rest =
            (n_dropped > 0).then(|| format!("{} not shown", counted(n_dropped, "more message")));
        lines.chain(rest).collect()
    }
}

impl Notes {
    pub(crate) fn info(&self, text: String) {
        self.infos.borrow_mut().add(None, text);
    }

    pub(crate) fn info_about(&self, file: &str, text: String) {
        self.infos.borrow_mut().add(Some(file), text);
    }

    /// Warnings are printed even with `--quiet`.
    pub(crate) fn warn(&self, text: String) {
        self.warnings.borrow_mut().add(None, text);
    }

    pub(crate) fn warn_about(&self, file: &str, text: String) {
        self.warnings.borrow_mut().add(Some(file), text);
    }

    /// Takes the warnings that were not printed yet.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.warnings.borrow_mut().take()
    }

    /// Reports and forgets all messages. Returns the warnings.
    pub(super) fn report(&self, out: &dyn Reporter) -> Vec<String> {
        for line in self.infos.borrow_mut().take() {
            out.note(&line);
        }
        let warnings = self.warnings();
        for line in &warnings {
            out.warning(line);
        }
        warnings
    }
}
