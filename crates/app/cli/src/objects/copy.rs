//! `lakeport cp`. It finds everything that it will copy first, so that a wrong name stops it before anything is written.

use super::Remote;
use crate::admin::human_bytes;
use crate::alias_file::AliasFile;
use crate::import::Progress;
use crate::{ClientError, Context};
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_diagnostics::counted;
use lakeport_table_read::{Content, LocalFile};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Files of one command: their names are held in memory.
const FILES_MAX: usize = 1_000_000;
/// Downloads at a time.
const AT_ONCE: usize = 4;

/// Copy files to the store, or objects from it
#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport cp sales.csv here/analytics/exports/
  lakeport cp -r exports here/analytics/
  lakeport cp here/analytics/exports/sales.csv .",
    after_help = "A name that begins with an alias is in that store; write ./NAME for a local file of such a name. With \
                  --recursive, SOURCE is copied as a folder into TARGET, and SOURCE/ copies only its contents. Existing \
                  files and objects are replaced."
)]
pub struct CopyArgs {
    /// Files, objects or folders; - is standard input
    #[arg(required = true, value_name = "SOURCE")]
    sources: Vec<String>,
    /// A file or object, or a folder: an existing local one, a bucket, or a name that ends with a slash
    target: String,
    /// Copy folders with everything in them
    #[arg(long, short)]
    recursive: bool,
}

enum Location {
    Local(PathBuf),
    Remote(Remote),
}

struct Item {
    from: Location,
    /// Its path below the target, if that is a folder.
    name: String,
    size: u64,
}

fn local_error(path: &Path) -> impl Fn(io::Error) -> ClientError + use<> {
    let rendered = path.display().to_string();
    move |error| ClientError::local(rendered.clone(), error)
}

pub(super) async fn run(args: CopyArgs, context: &Context) -> Result<(), ClientError> {
    let aliases = AliasFile::of_this_user()?.read()?;
    let parse_location = |text: &str| {
        if aliases.contains_key(text.split('/').next().unwrap_or_default()) {
            Remote::parse(text, context)?.in_bucket().map(Location::Remote)
        } else {
            Ok(Location::Local(text.into()))
        }
    };
    let target = parse_location(&args.target)?;
    let is_into_folder = args.target.ends_with('/')
        || match &target {
            Location::Local(path) => path.is_dir(),
            Location::Remote(remote) => remote.key.is_empty(),
        };
    let mut found = Found::default();
    let mut input = None;
    for source in &args.sources {
        match (parse_location(source)?, &target) {
            (Location::Local(_), Location::Local(_)) => {
                let message =
                    format!("neither '{source}' nor '{}' begins with an alias", args.target);
                return Err(ClientError::usage(message, "`lakeport alias list` lists the aliases"));
            }
            _ if source == "-" && (is_into_folder || args.sources.len() > 1) => {
                return Err(ClientError::usage(
                    "standard input has no name",
                    "copy it alone, to ALIAS/BUCKET/KEY",
                ));
            }
            _ if source == "-" => {
                found.local(input.insert(read_input().await?).path(), "-", false)?
            }
            (Location::Local(path), _) => found.local(&path, source, args.recursive)?,
            (Location::Remote(remote), _) => found.remote(remote, source, args.recursive).await?,
        }
    }
    let is_into_folder = is_into_folder || found.has_folder || args.sources.len() > 1;
    let n_files = found.items.len();
    let bytes = found.items.iter().map(|item| item.size).sum();
    let progress = Progress::new(bytes, context.out);
    let add = |bytes| progress.add(bytes);
    match &target {
        Location::Local(path) => to_files(found.items, path, is_into_folder, &add).await?,
        Location::Remote(remote) => to_objects(found.items, remote, is_into_folder, &add).await?,
    }
    drop(progress);
    let files = counted(n_files as u64, "file");
    let text = format!("Copied {files}, {}.", human_bytes(bytes));
    context.out.done(
        "Copy",
        &json!({ "target": args.target, "files": n_files, "bytes": bytes }),
        &text,
    )
}

/// Parts are signed and may be sent again, so the input goes to a temporary file first.
async fn read_input() -> Result<LocalFile, ClientError> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // A thread of its own, so that Ctrl-C still ends the command.
    std::thread::spawn(move || {
        let file = tempfile::tempfile().and_then(|mut file| {
            io::copy(&mut io::stdin(), &mut file).map(|_| LocalFile::of_open(file))
        });
        let _ = sender.send(file);
    });
    let file = receiver.await.map_err(|_| ClientError::Interrupted)?;
    file.map_err(|error| ClientError::local("standard input", error))
}

#[derive(Default)]
struct Found {
    items: Vec<Item>,
    names: BTreeSet<String>,
    has_folder: bool,
}

impl Found {
    fn add(&mut self, from: Location, name: String, size: u64) -> Result<(), ClientError> {
        if self.items.len() == FILES_MAX {
            return Err(ClientError::usage(
                format!("more than {FILES_MAX} files"),
                "copy one subfolder at a time, or use rclone",
            ));
        }
        if !self.names.insert(name.clone()) {
            return Err(ClientError::usage(
                format!("two sources would both be copied to '{name}'"),
                "copy them separately",
            ));
        }
        self.items.push(Item { from, name, size });
        Ok(())
    }

    /// What the names in a source folder begin with.
    fn enter(&mut self, source: &str, is_recursive: bool) -> Result<String, ClientError> {
        if !is_recursive {
            return Err(ClientError::usage(
                format!("'{source}' is a folder"),
                "pass --recursive to copy everything in it",
            ));
        }
        self.has_folder = true;
        Ok(match last_segment(source) {
            "" | "." | ".." => String::new(),
            name => format!("{name}/"),
        })
    }

    fn local(&mut self, path: &Path, source: &str, is_recursive: bool) -> Result<(), ClientError> {
        let name = if fs::metadata(path).map_err(local_error(path))?.is_dir() {
            self.enter(source, is_recursive)?
        } else {
            last_segment(source).to_owned()
        };
        self.walk(path.to_owned(), name)
    }

    /// Follows symbolic links; the system reports a loop as an error.
    fn walk(&mut self, path: PathBuf, name: String) -> Result<(), ClientError> {
        let failed = local_error(&path);
        let metadata = fs::metadata(&path).map_err(&failed)?;
        if metadata.is_file() {
            return self.add(Location::Local(path), name, metadata.len());
        }
        if !metadata.is_dir() {
            return Err(ClientError::usage(
                format!("'{}' is not a regular file", path.display()),
                "to copy from a pipe, use - as the source",
            ));
        }
        let folder = if name.is_empty() || name.ends_with('/') { name } else { format!("{name}/") };
        for entry in fs::read_dir(&path).map_err(&failed)? {
            let entry = entry.map_err(&failed)?;
            let name = entry.file_name().into_string().map_err(|_| {
                ClientError::usage(
                    format!("the name of '{}' is not UTF-8", entry.path().display()),
                    "rename it",
                )
            })?;
            self.walk(entry.path(), format!("{folder}{name}"))?;
        }
        Ok(())
    }

    async fn remote(
        &mut self,
        remote: Remote,
        source: &str,
        is_recursive: bool,
    ) -> Result<(), ClientError> {
        let folder = remote.folder();
        if folder != remote.key
            && let Some(size) = remote.size().await?
        {
            remote.refuse_if_also_folder(is_recursive).await?;
            return self.add(Location::Remote(remote), last_segment(source).to_owned(), size);
        }
        let (mut entries, mut token) = remote.first_objects().await?;
        let base = self.enter(source, is_recursive)?;
        loop {
            // Empty objects that end with a slash only mark folders.
            for entry in entries
                .into_iter()
                .filter(|entry| !(entry.key.ends_with('/') && entry.size == Some(0)))
            {
                let name =
                    format!("{base}{}", entry.key.strip_prefix(&folder).unwrap_or(&entry.key));
                self.add(
                    Location::Remote(remote.with_key(entry.key)),
                    name,
                    entry.size.unwrap_or(0),
                )?;
            }
            if token.is_none() {
                return Ok(());
            }
            (entries, token) = remote.entries(true, token.as_deref()).await?;
        }
    }
}

fn last_segment(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Writes an object to `sink`, which errors call `sink_name`.
pub(super) async fn download(
    from: &Remote,
    sink: &mut dyn Write,
    sink_name: &str,
    progress: &dyn Fn(u64),
) -> Result<(), ClientError> {
    if from.key.is_empty() {
        return Err(ClientError::usage(format!("'{from}' is a bucket"), "write ALIAS/BUCKET/KEY"));
    }
    let failed = |error| ClientError::local(sink_name, error);
    let mut pieces = std::pin::pin!(from.s3.read(&from.bucket, &from.key).await?);
    while let Some(piece) = pieces.try_next().await? {
        sink.write_all(&piece).map_err(failed)?;
        progress(piece.len() as u64);
    }
    sink.flush().map_err(failed)
}

async fn to_files(
    items: Vec<Item>,
    target: &Path,
    is_folder: bool,
    progress: &dyn Fn(u64),
) -> Result<(), ClientError> {
    let leaves_folder =
        |item: &&Item| item.name.split('/').any(|part| matches!(part, "" | "." | ".."));
    if let Some(item) = items.iter().filter(|_| is_folder).find(leaves_folder) {
        let message = format!(
            "the key '{}' has an empty, '.' or '..' segment, so it is not a file name",
            item.name
        );
        return Err(ClientError::usage(
            message,
            "copy the other objects one by one, or remove this one",
        ));
    }
    let downloads = items.iter().map(|item| async move {
        let Location::Remote(from) = &item.from else {
            return Ok(());
        };
        let path = if is_folder { target.join(&item.name) } else { target.to_owned() };
        let failed = local_error(&path);
        let rendered = path.display().to_string();
        let existing = fs::symlink_metadata(&path).ok();
        if existing.as_ref().is_some_and(|found| !found.is_file()) {
            // A link or a device, which must not be replaced.
            return download(
                from,
                &mut fs::File::create(&path).map_err(failed)?,
                &rendered,
                progress,
            )
            .await;
        }
        let folder =
            path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        fs::create_dir_all(folder).map_err(&failed)?;
        // The file appears only when it is complete. The umask applies to its mode.
        let file =
            tempfile::Builder::new().permissions(Permissions::from_mode(0o666)).tempfile_in(folder);
        let mut file = file.map_err(&failed)?;
        if let Some(existing) = existing {
            file.as_file().set_permissions(existing.permissions()).map_err(&failed)?;
        }
        download(from, &mut file, &rendered, progress).await?;
        file.persist(&path).map(drop).map_err(|error| failed(error.error))
    });
    stream::iter(downloads).buffer_unordered(AT_ONCE).try_collect().await
}

async fn to_objects(
    items: Vec<Item>,
    target: &Remote,
    is_folder: bool,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<(), ClientError> {
    let mut files = Vec::new();
    for Item { from, name, size } in items {
        let key = if is_folder { format!("{}{name}", target.folder()) } else { target.key.clone() };
        match from {
            Location::Local(path) => files.push((Content::of_file(path, size), key)),
            Location::Remote(from) => {
                let failed = |error| ClientError::local("a temporary file", error);
                let mut file = LocalFile::anonymous(&std::env::temp_dir()).map_err(failed)?;
                download(&from, &mut file, "a temporary file", &|_| {}).await?;
                target
                    .s3
                    .upload(&target.bucket, &[(Content::of_local(file), key)], progress)
                    .await?;
            }
        }
    }
    target.s3.upload(&target.bucket, &files, progress).await
}
