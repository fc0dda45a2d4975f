//! The option `--rewrite`, and its stored form.

use lakeport_proto::control::{OwnOptions, TableOptions};

/// Which of a shared table's files are copied. Its text form is `auto`, `on` or `never`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Rewrite {
    /// The store chooses each file's form for each client: the stored file, a splice or a copy.
    #[default]
    Auto,
    /// Every client gets plain Parquet, without deleted rows and dropped columns.
    On,
    /// As `Auto`, but a file that needs a copy is refused.
    Never,
}

impl Rewrite {
    fn of_fields(rewrite: bool, never_rewrite: bool) -> Self {
        if rewrite {
            Self::On
        } else if never_rewrite {
            Self::Never
        } else {
            Self::Auto
        }
    }

    /// Reads the value from a table's effective options.
    pub fn of(options: &TableOptions) -> Self {
        Self::of_fields(options.rewrite, options.never_rewrite)
    }

    /// Writes the value to a table's effective options.
    pub fn store(self, options: &mut TableOptions) {
        options.rewrite = self == Self::On;
        options.never_rewrite = self == Self::Never;
    }

    /// Reads the value that the owner has set on a table or source, if any.
    pub fn of_own(own: &OwnOptions) -> Option<Self> {
        own.rewrite.map(|rewrite| Self::of_fields(rewrite, own.never_rewrite))
    }

    /// Sets or removes the owner's value.
    pub fn store_own(value: Option<Self>, own: &mut OwnOptions) {
        own.rewrite = value.map(|value| value == Self::On);
        own.never_rewrite = value == Some(Self::Never);
    }

    /// Returns the text form.
    pub fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::On => "on",
            Self::Never => "never",
        }
    }
}
