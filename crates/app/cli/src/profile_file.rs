//! `--output FILE` of the commands that issue a profile.

use crate::{ClientError, Context, Output};
use clap::Args;
use serde::Serialize;
use serde_json::json;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

#[derive(Args)]
pub(crate) struct OutputArg {
    /// Write the profile to this file, with mode 600, and print no secret
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// A file that takes the place of the wanted one when it is complete.
pub(crate) struct ProfileFile(NamedTempFile, PathBuf);

impl OutputArg {
    /// Called before the token is issued, so that a wrong path issues none. A dry run creates no file.
    pub(crate) fn open(self, context: &Context) -> Result<Option<ProfileFile>, ClientError> {
        let Some(path) = self.output else {
            return Ok(None);
        };
        if path.symlink_metadata().is_ok_and(|found| !found.is_file())
            || path.as_os_str().as_encoded_bytes().ends_with(b"/")
        {
            return Err(ClientError::usage(
                format!("'{}' is not a regular file", path.display()),
                "name one, such as acme.share",
            ));
        }
        let folder = Path::new(".").join(path.parent().unwrap_or(&path));
        let file = if context.change.dry_run {
            folder.metadata().map(|_| None)
        } else {
            NamedTempFile::new_in(folder).map(Some)
        };
        let file = file
            .map_err(|error| ClientError::local(path.display().to_string(), error.kind().into()))?;
        Ok(file.map(|file| ProfileFile(file, path)))
    }
}

impl ProfileFile {
    /// Saves the `profile` of a response, and prints the rest without the secret.
    pub(crate) fn save(
        self,
        id: &str,
        issued: &impl Serialize,
        out: Output,
    ) -> Result<(), ClientError> {
        let Self(mut file, path) = self;
        let mut issued = json!(issued);
        let write = || -> io::Result<()> {
            writeln!(file, "{:#}", issued["profile"])?;
            file.as_file().sync_all()?;
            Ok(file.persist(&path).map(drop)?)
        };
        write().map_err(|error| {
            ClientError::local(
                format!("token {id} was created, but not saved as {}", path.display()),
                error,
            )
        })?;
        if let Some(fields) = issued.as_object_mut() {
            fields.retain(|name, _| name != "profile" && name != "token");
        }
        out.done(
            "Token",
            &issued,
            &format!("Token {id} created. Its profile is in {}.", path.display()),
        )
    }
}
