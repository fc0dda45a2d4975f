use lakeport_env::MAX_NAME_BYTES;
use std::io;

/// A name that stays in its directory, is listed, and leaves room for a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileName(String);

impl FileName {
    /// Checks a name. Fails with `InvalidInput` for an empty or too long name, one with `/` or NUL,
    /// and one that starts with a dot: those are ours (`.lock`, files being created), or lead out
    /// of the directory.
    pub(crate) fn parse(name: &str) -> io::Result<Self> {
        let fits = (1..=MAX_NAME_BYTES).contains(&name.len());
        if !fits || name.starts_with('.') || name.contains(['/', '\0']) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "invalid file name for a drive",
            ));
        }
        Ok(Self(name.to_owned()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}
