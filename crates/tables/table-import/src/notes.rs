//! What the user is told about the input: decisions that are certain, advice, and questions.
//!
//! **Invariant:** an import with an open question uploads nothing. Only an option answers one.

use super::Reporter;
use super::problem::Problem;
use lakeport_diagnostics::{Advice, Warning, counted};
use std::cell::RefCell;

/// Most distinct notes, and most distinct warnings, that are kept.
const NOTES_MAX: usize = 200;
/// Most questions that one error lists.
const QUESTIONS_MAX: usize = 20;

/// Collects messages, so that one that holds for a thousand files is printed once.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    infos: RefCell<List<()>>,
    warnings: RefCell<List<Advice>>,
    questions: RefCell<List<Problem>>,
}

#[derive(Debug)]
struct List<T> {
    notes: Vec<Note<T>>,
    n_dropped: u64,
}

#[derive(Debug)]
struct Note<T> {
    /// The first file that it is about.
    file: Option<String>,
    n_other_files: u64,
    text: String,
    detail: T,
}

impl<T> Default for List<T> {
    fn default() -> Self {
        Self { notes: Vec::new(), n_dropped: 0 }
    }
}

impl<T> List<T> {
    fn add(&mut self, file: Option<&str>, text: String, detail: T, limit: usize) {
        if let Some(known) = self.notes.iter_mut().find(|note| note.text == text) {
            known.n_other_files += u64::from(known.file.as_deref() != file);
        } else if self.notes.len() < limit {
            self.notes.push(Note { file: file.map(str::to_owned), n_other_files: 0, text, detail });
        } else {
            self.n_dropped += 1;
        }
    }

    fn dropped(&self, noun: &str) -> Option<String> {
        (self.n_dropped > 0).then(|| format!("{} not shown", counted(self.n_dropped, noun)))
    }
}

impl<T> Note<T> {
    fn line(&self) -> String {
        let text = &self.text;
        match (&self.file, self.n_other_files) {
            (None, _) => text.clone(),
            (Some(file), 0) => format!("{file}: {text}"),
            (Some(file), n) => format!("{file} and {}: {text}", counted(n, "other file")),
        }
    }
}

impl Notes {
    /// Records a decision that is certain.
    pub(crate) fn info(&self, text: String) {
        self.infos.borrow_mut().add(None, text, (), NOTES_MAX);
    }

    pub(crate) fn info_about(&self, file: &str, text: String) {
        self.infos.borrow_mut().add(Some(file), text, (), NOTES_MAX);
    }

    /// Records advice. It is printed even with `--quiet`.
    pub(crate) fn warn(&self, code: Advice, text: String) {
        self.warnings.borrow_mut().add(None, text, code, NOTES_MAX);
    }

    pub(crate) fn warn_about(&self, file: &str, code: Advice, text: String) {
        self.warnings.borrow_mut().add(Some(file), text, code, NOTES_MAX);
    }

    /// Records a question. The caller goes on with any reading, so that one run finds several.
    pub(crate) fn ask(&self, question: Problem) {
        self.questions.borrow_mut().add(None, question.message.clone(), question, QUESTIONS_MAX);
    }

    pub(crate) fn ask_about(&self, file: &str, question: Problem) {
        let text = question.message.clone();
        self.questions.borrow_mut().add(Some(file), text, question, QUESTIONS_MAX);
    }

    /// Fails with the open questions, and forgets them. Several are numbered alike in the message and the remedy.
    pub(crate) fn check_answered(&self) -> Result<(), Problem> {
        let list = self.questions.take();
        match &list.notes[..] {
            [] => Ok(()),
            [only] => Err(Problem { message: only.line(), ..only.detail.clone() }),
            all => {
                let mut messages = Vec::new();
                let mut remedies = Vec::new();
                let mut answers = Vec::new();
                for (note, number) in all.iter().zip(1..) {
                    messages.push(format!("({number}) {}", note.line()));
                    remedies.push(format!("({number}) {}", note.detail.remedy));
                    for answer in &note.detail.answers {
                        if !answers.contains(answer) {
                            answers.push(answer.clone());
                        }
                    }
                }
                messages.extend(list.dropped("more question"));
                Err(Problem { message: messages.join("; "), remedy: remedies.join("; "), answers })
            }
        }
    }

    /// Takes the warnings that were not printed yet.
    pub(crate) fn warnings(&self) -> Vec<Warning> {
        let list = self.warnings.take();
        let kept = list.notes.iter().map(|note| Warning::new(note.detail, note.line()));
        let rest = list.dropped("more warning");
        kept.chain(rest.map(|text| Warning::new(Advice::PartialResult, text))).collect()
    }

    /// Reports and forgets the notes and warnings. Returns the warnings.
    pub(super) fn report(&self, out: &dyn Reporter) -> Vec<Warning> {
        let infos = self.infos.take();
        for line in infos.notes.iter().map(Note::line).chain(infos.dropped("more note")) {
            out.note(&line);
        }
        let warnings = self.warnings();
        for warning in &warnings {
            out.warning(warning);
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Answer;

    #[test]
    fn one_error_has_each_question_once() {
        let notes = Notes::default();
        let question = |text| Problem::question(text, [Answer::switch("header", "")]);
        assert!(notes.check_answered().is_ok());
        notes.ask_about("a.csv", question("why"));
        notes.ask_about("b.csv", question("why"));
        notes.ask(question("how"));
        let all = notes.check_answered().unwrap_err();
        assert_eq!(all.message, "(1) a.csv and 1 other file: why; (2) how");
        assert_eq!(all.remedy, "(1) pass --header; (2) pass --header");
        assert_eq!(all.answers.len(), 1);
    }
}
