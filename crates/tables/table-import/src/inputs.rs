//! Turns the command's arguments into a list of files: folders, patterns and standard input are resolved here.

use super::hive::{Partition, partitions};
use super::notes::Notes;
use super::objects::Downloaded;
use super::problem::Problem;
use super::text::TextOptions;
use super::text::decode::head;
use crate::ImportError;
use lakeport_diagnostics::{Advice, Code};
use lakeport_table_read::LocalFile;
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use walkdir::WalkDir;

pub(super) const WILDCARDS: [char; 3] = ['*', '?', '['];
/// Bytes of a stream that are copied at a time.
const COPY_BYTES: usize = 1 << 20;
const PARQUET: &[u8; 4] = b"PAR1";
/// How files begin that cannot be imported, what they are, and the remedy.
const UNSUPPORTED: [(&[u8], &str, &str); 9] = [
    (
        b"\xd0\xcf\x11\xe0",
        "an old or password-protected Excel workbook",
        "save it as xlsx without a password",
    ),
    (b"Obj\x01", "an Avro file", "convert it to Parquet"),
    (b"ARROW1\0", "an Arrow file", "convert it to Parquet"),
    (b"PARE\x15", "an encrypted Parquet file", "decrypt it first"),
    (b"PAR1\x15", "a compressed Parquet file", "decompress it first"),
    (b"\xfd7zXZ", "compressed with xz", "decompress it, or use gzip or zstd"),
    (b"BZh91AY", "compressed with bzip2", "decompress it, or use gzip or zstd"),
    (b"\xff\xfe\0\0", "UTF-32 text", "convert the file to UTF-8"),
    (b"\0\0\xfe\xff", "UTF-32 text", "convert the file to UTF-8"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InputFormat {
    Parquet,
    Csv,
    Json,
    Xlsx,
}

#[derive(Debug)]
pub(crate) struct Input {
    /// The copy of a stream or an object is encrypted, so the bytes must not be read by its path.
    pub(crate) file: LocalFile,
    /// For messages.
    pub(crate) name: Arc<str>,
    pub(crate) format: InputFormat,
    pub(crate) partitions: Vec<Partition>,
    pub(crate) size: u64,
    modified: Option<SystemTime>,
}

/// Resolves arguments.
pub(super) struct Finder<'a> {
    /// Where streams are copied to, since every file is read twice.
    pub(super) scratch: &'a Path,
    pub(super) downloaded: &'a [Downloaded],
    pub(super) uses_partitions: bool,
    pub(super) options: &'a TextOptions,
    pub(super) notes: &'a Notes,
    /// The extension and path of each skipped file whose name starts with `_`.
    pub(super) underscored: RefCell<Vec<(String, String)>>,
}

impl Input {
    /// In lower case and without that of the compression: `csv` for `orders.CSV.gz`.
    pub(crate) fn extension(&self) -> String {
        extension(&self.name)
    }

    /// Fails if the file was changed since it was found: what was learned about it may be wrong.
    pub(super) fn check_unchanged(&self) -> Result<(), ImportError> {
        let now = std::fs::metadata(self.file.path()).map_err(local(self.file.path()))?;
        if (now.len(), now.modified().ok()) == (self.size, self.modified) {
            return Ok(());
        }
        let problem = Problem::new(
            "the file changed during the import",
            "run the command again when the file is complete",
        );
        Err(problem.in_file(&self.name))
    }
}

/// Whether an argument is a pattern that the shell did not expand.
pub fn is_pattern(word: &str) -> bool {
    word.contains(WILDCARDS) && !Path::new(word).exists()
}

impl Finder<'_> {
    /// Fails if an argument names nothing that can be imported.
    pub(super) fn find(&self, words: &[String]) -> Result<Vec<Input>, ImportError> {
        let mut inputs = Vec::new();
        for word in words {
            if word == "-" {
                self.add_stream(io::stdin().lock(), &self.name_of(word), &mut inputs)?;
            } else if let Some(objects) = self.downloaded.iter().find(|d| d.word == *word) {
                self.add_objects(objects, &mut inputs)?;
            } else if word.contains("://") && !Path::new(word).exists() {
                let remedy = "name objects as ALIAS/BUCKET/KEY (see `lakeport alias set`), or pipe a file in: aws s3 cp s3://BUCKET/KEY - | lakeport table import - TABLE";
                return Err(ImportError::usage(
                    format!(
                        "'{word}' is a URL; only local files and the objects of an alias can be imported"
                    ),
                    remedy,
                ));
            } else if is_pattern(word) {
                for path in expand(word)? {
                    self.add_named(&path, &mut inputs)?;
                }
            } else {
                self.add_named(Path::new(word), &mut inputs)?;
            }
        }
        if inputs.is_empty() {
            let name = self.name_of(words.first().map_or("", String::as_str));
            let message = format!("no data found in {name}");
            return Err(Problem::new(
                message,
                "name Parquet, CSV or JSON files that are not empty",
            )
            .into());
        }
        self.ask_about_skipped(&inputs);
        Ok(inputs)
    }

    /// Names an argument in messages.
    fn name_of(&self, word: &str) -> String {
        if word != "-" {
            return word.to_owned();
        }
        self.options.stdin_name.clone().unwrap_or_else(|| Code::StandardInput.advice())
    }

    /// By Hadoop's convention, a name that starts with `_` is no data. With the extension of the data files, it may be.
    fn ask_about_skipped(&self, inputs: &[Input]) {
        for (kind, path) in self.underscored.take() {
            let is_alike = inputs.iter().any(|input| input.extension() == kind);
            if is_alike && inputs.iter().all(|input| *input.name != *path) {
                let problem = Problem::new(
                    "the name starts with '_', so the file may be data or not",
                    "name it as an argument too, or select the other files with a quoted pattern, such as 'FOLDER/**/[!_]*.*'",
                );
                self.notes.ask_about(&path, problem);
            }
        }
    }

    fn add_named(&self, path: &Path, inputs: &mut Vec<Input>) -> Result<(), ImportError> {
        let metadata = std::fs::metadata(path).map_err(local(path))?;
        check_not_a_table(path)?;
        if is_bookkeeping(&file_name(path)) {
            Ok(())
        } else if metadata.is_dir() {
            self.add_folder(path, inputs)
        } else if metadata.is_file() {
            self.add_local(path, inputs)
        } else {
            let pipe = File::open(path).map_err(local(path))?;
            self.add_stream(pipe, &path.display().to_string(), inputs)
        }
    }

    fn add_folder(&self, folder: &Path, inputs: &mut Vec<Input>) -> Result<(), ImportError> {
        let n_before = inputs.len();
        let walk = WalkDir::new(folder).min_depth(1).follow_links(true);
        let mut walk = walk.sort_by_file_name().into_iter();
        while let Some(entry) = walk.next() {
            let entry = entry.map_err(|error| local(folder)(error.into()))?;
            let path = entry.path();
            let name = file_name(entry.path());
            let metadata = std::fs::metadata(path).map_err(local(path))?;
            check_not_a_table(path)?;
            if is_bookkeeping(&name) || is_ignored(&name, metadata.is_dir()) {
                self.report_skipped(path, &name);
                if metadata.is_dir() {
                    walk.skip_current_dir();
                }
            } else if metadata.is_file() {
                self.add_local(path, inputs)?;
            }
        }
        check_one_format(&inputs[n_before..], &folder.display().to_string())
    }

    fn add_objects(
        &self,
        objects: &Downloaded,
        inputs: &mut Vec<Input>,
    ) -> Result<(), ImportError> {
        let n_before = inputs.len();
        for path in objects.skipped.iter().map(Path::new) {
            self.report_skipped(path, &file_name(path));
        }
        for (name, file) in &objects.files {
            self.add_file(file.clone(), name, inputs)?;
        }
        if objects.is_folder {
            check_one_format(&inputs[n_before..], &objects.word)
        } else {
            Ok(())
        }
    }

    fn report_skipped(&self, path: &Path, name: &str) {
        let path = path.display().to_string();
        if is_bookkeeping(name) {
            return;
        }
        if name.starts_with('_') && !extension(name).is_empty() {
            self.underscored.borrow_mut().push((extension(name), path.clone()));
        }
        self.notes.info_about(&path, "Skipped (hidden or not a data file)".to_owned());
    }

    fn add_stream(
        &self,
        mut stream: impl Read,
        name: &str,
        inputs: &mut Vec<Input>,
    ) -> Result<(), ImportError> {
        let path = self.scratch.join(format!("stream-{}", super::new_id()));
        let mut copy = LocalFile::named(path).map_err(local(self.scratch))?;
        let mut buffered = io::BufWriter::with_capacity(COPY_BYTES, &mut copy);
        let copied = io::copy(&mut stream, &mut buffered).and_then(|_| buffered.flush());
        copied.map_err(|error| ImportError::local(name, error))?;
        drop(buffered);
        self.add_file(copy, name, inputs)
    }

    fn add_local(&self, path: &Path, inputs: &mut Vec<Input>) -> Result<(), ImportError> {
        let file = LocalFile::at(path.to_owned());
        self.add_file(file, &path.display().to_string(), inputs)
    }

    fn add_file(
        &self,
        file: LocalFile,
        name: &str,
        inputs: &mut Vec<Input>,
    ) -> Result<(), ImportError> {
        let path = file.path();
        let metadata = std::fs::metadata(path).map_err(local(path))?;
        if metadata.len() == 0 {
            self.notes.warn_about(
                name,
                Advice::EmptyInput,
                "the file is empty and is skipped".to_owned(),
            );
            return Ok(());
        }
        let mut magic = [0; 4];
        let start = if metadata.len() < 4 { &mut magic[..0] } else { &mut magic[..] };
        file.read_exact_at(start, 0).map_err(local(path))?;
        let format = match &magic {
            PARQUET => Ok(InputFormat::Parquet),
            b"PK\x03\x04" => Ok(InputFormat::Xlsx),
            _ => self.text_format(&file, name),
        };
        inputs.push(Input {
            file,
            name: name.into(),
            format: format.map_err(|problem| problem.in_file(name))?,
            partitions: if self.uses_partitions { partitions(Path::new(name)) } else { Vec::new() },
            size: metadata.len(),
            modified: metadata.modified().ok(),
        });
        Ok(())
    }

    /// By the file's name, or else by its first characters.
    fn text_format(&self, file: &LocalFile, name: &str) -> Result<InputFormat, Problem> {
        let head = head(file).map_err(Problem::damaged)?;
        if let Some((_, what, remedy)) =
            UNSUPPORTED.iter().find(|(start, ..)| head.starts_with(start))
        {
            return Err(Problem::new(
                format!("the file is {what}, which is not supported"),
                *remedy,
            ));
        }
        // A byte-order mark takes precedence.
        let encoding = self.options.encoding.unwrap_or(encoding_rs::UTF_8);
        let (text, ..) = encoding.decode(&head);
        let start = text.trim_start();
        let start = start.strip_prefix('[').unwrap_or(start).trim_start();
        match extension(name).as_str() {
            "csv" | "tsv" | "tab" => Ok(InputFormat::Csv),
            "json" | "jsonl" | "ndjson" => Ok(InputFormat::Json),
            _ if self.options.delimiter.is_some() => Ok(InputFormat::Csv),
            "parquet" => Err(Problem::damaged("it does not start like a Parquet file")),
            _ if text.contains('\0') => Err(Problem::new(
                "the file is neither Parquet, CSV nor JSON",
                "convert it to one of these formats, or pass --encoding if it is UTF-16 text",
            )),
            _ if start.starts_with('{') => Ok(InputFormat::Json),
            _ => Ok(InputFormat::Csv),
        }
    }
}

/// A manifest or a note beside the data files of a folder must not become rows.
fn check_one_format(found: &[Input], folder: &str) -> Result<(), ImportError> {
    match found.iter().find(|input| input.format != found[0].format) {
        Some(other) => Err(Problem::new(
            format!(
                "the folder holds files of different formats: {} and {}",
                found[0].name, other.name
            ),
            "select the data files with a quoted pattern, such as 'FOLDER/**/*.parquet'",
        )
        .in_file(folder)),
        None => Ok(()),
    }
}

/// The paths that match a pattern. Wildcards do not descend into hidden folders, such as Spark's `_temporary`.
fn expand(pattern: &str) -> Result<Vec<PathBuf>, ImportError> {
    let options =
        glob::MatchOptions { require_literal_leading_dot: true, ..glob::MatchOptions::new() };
    let missing =
        || ImportError::local(pattern, io::Error::new(io::ErrorKind::NotFound, "no file matches"));
    let mut paths: Vec<PathBuf> = Vec::new();
    for path in glob::glob_with(pattern, options).map_err(|_| missing())? {
        let path = path.map_err(|error| ImportError::local(pattern, error.into()))?;
        let mut folders = path.parent().into_iter().flatten().map(|name| name.to_string_lossy());
        let is_hidden = folders.any(|name| is_ignored(&name, true) && !pattern.contains(&*name));
        // `**` matches a folder and then its contents, which the folder brings along anyway.
        let is_covered = paths.last().is_some_and(|last| path.starts_with(last));
        if !is_hidden && !is_covered {
            paths.push(path);
        }
    }
    if paths.is_empty() { Err(missing()) } else { Ok(paths) }
}

/// The folder of a table also holds files whose rows were deleted or replaced.
pub(super) fn check_not_a_table(path: &Path) -> Result<(), ImportError> {
    let name = file_name(path);
    let format = match name.as_str() {
        "_delta_log" => "a Delta",
        ".hoodie" => "a Hudi",
        _ if name.ends_with(".metadata.json")
            && path.parent().is_some_and(|p| p.ends_with("metadata")) =>
        {
            "an Iceberg"
        }
        _ => return Ok(()),
    };
    let problem = Problem::new(
        format!("this belongs to {format} table, whose data files may include deleted rows"),
        "export the table's current rows with an engine and import those; a Delta table can also be copied into a bucket as \
         it is",
    );
    Err(problem.in_file(&path.display().to_string()))
}

/// Files that engines write beside their data. They are skipped even when a shell pattern names them.
pub(super) fn is_bookkeeping(name: &str) -> bool {
    matches!(name, "_SUCCESS" | "_metadata" | "_common_metadata" | "_temporary" | ".DS_Store")
        || ["_committed_", "_started_"].iter().any(|start| name.starts_with(start))
        || [".crc", "_$folder$"].iter().any(|end| name.ends_with(end))
}

/// What a folder holds besides data: by Hadoop's convention names that start with `.` or `_`, and documentation.
pub(super) fn is_ignored(name: &str, is_folder: bool) -> bool {
    let lower = name.to_ascii_lowercase();
    let stem = lower.strip_suffix(".txt").unwrap_or(&lower);
    let is_other = matches!(stem, "readme" | "license" | "thumbs.db" | "desktop.ini")
        || lower.ends_with(".md");
    let is_partition = is_folder && name.contains('=');
    name.starts_with('.') || (name.starts_with('_') && !is_partition) || (is_other && !is_folder)
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn extension(name: &str) -> String {
    let name = file_name(Path::new(name)).to_ascii_lowercase();
    let inner = name.strip_suffix(".gz").or(name.strip_suffix(".zst"));
    let parts = inner.unwrap_or(&name).rsplit_once('.');
    parts.map_or_else(String::new, |(_, extension)| extension.to_owned())
}

/// The error for a file that cannot be opened or read, whatever its content.
pub(super) fn local(path: &Path) -> impl FnOnce(io::Error) -> ImportError {
    move |error| ImportError::local(path.display().to_string(), error)
}
