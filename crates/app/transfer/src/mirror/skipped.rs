//! What a run does not mirror. Each item is named, and fails the run unless `--exclude` covers it.

use super::Mirror;
use super::exclusions::excluded_part;
use super::lines::Line;
use super::report::Record;
use super::round::{Round, State};
use lakeport_admin_api::{MirrorError, MirrorProgress, MirroredTable};
use lakeport_client::ClientError;
use lakeport_diagnostics::shell_word;
use lakeport_table_read::{TableKind, TableRef};
use std::collections::{BTreeMap, BTreeSet};

/// Why a table in a folder is skipped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    UnsupportedFormat,
    NoWarehouse,
    OtherMirror,
    UnusablePath,
    TableInsideTable,
}

impl Reason {
    const ALL: [Self; 5] = [
        Self::UnsupportedFormat,
        Self::NoWarehouse,
        Self::OtherMirror,
        Self::UnusablePath,
        Self::TableInsideTable,
    ];

    fn code(self) -> &'static str {
        match self {
            Self::UnsupportedFormat => "UnsupportedFormat",
            Self::NoWarehouse => "NoWarehouse",
            Self::OtherMirror => "OtherMirror",
            Self::UnusablePath => "UnusablePath",
            Self::TableInsideTable => "TableInsideTable",
        }
    }

    fn with_code(code: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.code() == code)
    }

    /// Returns the reason, if the store knows a table as a skipped one.
    fn of(table: &MirroredTable) -> Option<Self> {
        Self::with_code(&table.error.as_ref()?.code)
    }

    pub(super) fn because(self, message: &str, remedy: &str) -> ClientError {
        ClientError::refused(409, self.code(), message).with_remedy(remedy)
    }
}

/// Whether an error in a record says that its table is skipped.
pub(super) fn is_skip(error: Option<&MirrorError>) -> bool {
    error.is_some_and(|error| Reason::with_code(&error.code).is_some())
}

/// A folder of the source that is skipped.
pub(super) struct Skip {
    /// Relative to the source's prefix.
    pub(super) path: String,
    /// `None` if the folder can't be listed.
    pub(super) kind: Option<TableKind>,
    pub(super) why: ClientError,
}

/// Adds to an error's remedy how to leave its subject out on purpose.
fn or_exclude(why: &ClientError, pattern: &str) -> ClientError {
    let mut remedy = why.remedy();
    if !pattern.is_empty() {
        let joint = if remedy.is_empty() { "" } else { ", or " };
        remedy = format!("{remedy}{joint}pass --exclude {}", shell_word(pattern));
    }
    let status = match why {
        ClientError::Refused { status, .. } => *status,
        _ => 409,
    };
    ClientError::refused(status, why.code(), &why.to_string()).with_remedy(&remedy)
}

impl Mirror<'_> {
    /// Whether `--exclude` covers a namespace, table or view of the source's catalog.
    pub(super) fn excludes(&self, dotted_name: &str) -> bool {
        excluded_part(&self.args.exclude, dotted_name, '.').is_some()
    }

    /// Names something in the source's catalog that is not mirrored.
    pub(super) fn skip(&self, dotted_name: &str, why: &ClientError) -> Result<(), ClientError> {
        if self.excludes(dotted_name) {
            return Ok(());
        }
        self.name_once(dotted_name, &or_exclude(why, dotted_name))
    }

    /// Names all that a search of the source's folders has skipped.
    pub(super) fn skip_folders(&self, skips: Vec<Skip>) -> Result<(), ClientError> {
        self.replace_skips("", false, skips)
    }

    /// Names all tables inside the folder of a mirrored table.
    pub(super) fn skip_nested(
        &self,
        outer: &TableRef,
        nested: BTreeMap<String, TableKind>,
    ) -> Result<(), ClientError> {
        let Some(outer_path) = self.path_of(outer) else {
            return Ok(());
        };
        let skips = nested.into_iter().map(|(path, kind)| {
            let message = format!("it is a {} table inside the table {outer}", kind.name());
            let path = format!("{outer_path}{path}");
            let pattern = shell_word(path.trim_end_matches('/'));
            let remedy =
                format!("pass --exclude {pattern}, and mirror it with a command of its own");
            Skip {
                path,
                kind: Some(kind),
                why: Reason::TableInsideTable.because(&message, &remedy),
            }
        });
        let skips = skips.filter(|skip| {
            excluded_part(&self.args.exclude, &skip.path, '/').is_none()
                && !self.followed_paths.borrow().contains(&skip.path)
        });
        self.replace_skips(&outer_path, true, skips.collect())
    }

    /// Whether an earlier run has skipped a table inside this one. Only a listing shows whether that is still there.
    pub(super) fn had_nested(&self, outer: &TableRef) -> bool {
        self.path_of(outer).is_some_and(|path| !self.recorded_skips(&path, true).is_empty())
    }

    /// Returns the path of a source's folder, relative to the source's prefix.
    fn path_of(&self, folder: &TableRef) -> Option<String> {
        folder.key("").strip_prefix(&self.from.key("")).map(str::to_owned)
    }

    /// Returns the folders of the target, below `path`, that the store knows as skipped from this source.
    fn recorded_skips(&self, path: &str, are_nested: bool) -> BTreeSet<String> {
        let is_of_kind = |reason: Reason| (reason == Reason::TableInsideTable) == are_nested;
        let source = self.url_of(&self.from);
        let prefix = self.to.key(path);
        let earlier = self.reporter.earlier_below(&prefix).filter(|table| {
            table.source.starts_with(&source) && Reason::of(table).is_some_and(is_of_kind)
        });
        let mut folders: BTreeSet<_> = earlier.map(|table| table.folder.clone()).collect();
        folders.extend(self.reporter.folders_with(&prefix, |record| {
            let reason = record.error.as_ref().and_then(|error| Reason::with_code(&error.code));
            reason.is_some_and(is_of_kind)
        }));
        folders
    }

    /// Names `skips`, and makes them the ones of their kind that the store knows below `path`.
    fn replace_skips(
        &self,
        path: &str,
        are_nested: bool,
        skips: Vec<Skip>,
    ) -> Result<(), ClientError> {
        let mut former = self.recorded_skips(path, are_nested);
        for skip in skips {
            let name = format!("{}/{}", self.from.bucket, self.from.key(&skip.path));
            let why = if are_nested {
                skip.why
            } else {
                or_exclude(&skip.why, skip.path.trim_end_matches('/'))
            };
            self.name_once(&name, &why)?;
            let folder = TableRef::new(&self.to.bucket, &self.to.key(&skip.path)).prefix;
            let is_free =
                self.reporter.earlier(&folder).is_none_or(|table| Reason::of(table).is_some());
            let reason = Reason::with_code(why.code());
            if let Some(kind) = skip.kind
                && is_free
                && !matches!(reason, None | Some(Reason::OtherMirror | Reason::UnusablePath))
            {
                let source =
                    self.url_of(&TableRef::new(&self.from.bucket, &self.from.key(&skip.path)));
                let record =
                    Record::new(kind, source, MirrorProgress::Stopped).with_error(Some(&why));
                self.reporter.set(&folder, record);
                former.remove(&folder);
            }
        }
        for folder in former {
            self.reporter.forget_skip(&folder);
        }
        Ok(())
    }

    fn name_once(&self, name: &str, why: &ClientError) -> Result<(), ClientError> {
        let earlier = self.skipped.borrow_mut().insert(name.to_owned(), why.code().to_owned());
        if earlier.as_deref() == Some(why.code()) {
            return Ok(());
        }
        let round = &Round::default();
        Line { name, round, state: State::Skipped, error: Some(why), is_repeated: false }
            .print(self)
    }
}
