//! Refusals and warnings, with the command that the table's owner can run against them.

use crate::error::Error;
use crate::location_remedy::location_remedy;
use lakeport_diagnostics::{Code, shell_word};

#[derive(Default)]
pub(super) struct Remedies {
    /// `WAREHOUSE/NAMESPACE/TABLE`
    pub(super) table: String,
    /// Whether the version has other files than the table has now: a rewrite does not change those.
    pub(super) is_past: bool,
}

impl Remedies {
    /// A problem, followed by the command that rewrites all data files.
    pub(super) fn with_rewrite(&self, problem: &str) -> String {
        let table = shell_word(&format!("ALIAS/{}", self.table));
        let command = format!("`lakeport table maintenance run {table} --rewrite-all`");
        let advice = Code::RewriteNeeded.advice();
        let by_option = format!("or share the table {advice}, which serves rewritten copies");
        if self.is_past {
            format!(
                "{problem}; the files of a past version can't be changed, so read the latest one, \
                 which {command} makes readable, {by_option}"
            )
        } else {
            format!("{problem}; rewrite the table's data files with {command}, {by_option}")
        }
    }

    /// A refusal that a rewrite of all data files resolves.
    pub(super) fn rewrite(&self, problem: &str) -> Error {
        Error::NoCommonLayout { what: self.with_rewrite(problem) }
    }

    /// Adds the remedy to the error about a file that is in none of the table's locations.
    pub(super) fn explain(&self, error: Error) -> Error {
        let Error::OutsidePath { path } = error else {
            return error;
        };
        let remedy = location_remedy(&self.table, &path);
        Error::Inaccessible {
            what: format!("file '{path}' is outside the table's locations; {remedy}"),
        }
    }
}
