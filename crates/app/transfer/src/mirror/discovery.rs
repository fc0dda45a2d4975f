//! Finds the folders of tables at and below a prefix of the source.
//!
//! A folder costs one listing, and a table's folder a fixed number more, whatever its size. Folders named `COLUMN=VALUE` are many
//! and rarely hold tables, so their keys are listed together instead.

use super::exclusions::excluded_part;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use lakeport_client::ClientError;
use lakeport_client::s3::S3;
use lakeport_table_read::{ListFrom, ListPage, TableKind, TableRef, table_of_marker};
use std::collections::{BTreeMap, BTreeSet};

/// The beginnings of the paths that mark a table. For a folder with several formats, the first one counts.
const MARKERS: [&str; 7] = [
    "_delta_log/",
    ".hoodie/",
    // `v1.metadata.json` comes after all manifests.
    "metadata/v",
    "metadata/",
    "snapshot/snapshot-",
    "schema/schema-",
    "_spark_metadata/",
];
const SHORT_PAGE: u32 = 100;
const FULL_PAGE: u32 = 1_000;

/// One search. Its paths are relative to `root`, and those of folders end with a slash.
pub(super) struct Search<'a> {
    pub(super) s3: &'a S3,
    pub(super) root: &'a TableRef,
    pub(super) excluded: &'a [String],
    /// The tables that need not be found again.
    pub(super) known: &'a BTreeSet<String>,
    pub(super) parallel: usize,
}

#[derive(Default)]
pub(super) struct Findings {
    pub(super) tables: BTreeMap<String, TableKind>,
    pub(super) unlistable: BTreeMap<String, ClientError>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Folder(String),
    /// All folders whose paths begin with this text, which ends with `COLUMN=`.
    Partitions(String),
}

enum Content {
    Table(TableKind),
    Steps(BTreeSet<Step>),
}

impl Search<'_> {
    /// Fails only if the root itself can't be listed.
    pub(super) async fn run(&self) -> Result<Findings, ClientError> {
        let mut findings = Findings::default();
        let mut pending = vec![Step::Folder(String::new())];
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < self.parallel
                && let Some(step) = pending.pop()
            {
                running.push(Box::pin(self.take(step)));
            }
            let Some((path, content)) = running.next().await else {
                return Ok(findings);
            };
            match content {
                Ok(Content::Table(kind)) => drop(findings.tables.insert(path, kind)),
                Ok(Content::Steps(steps)) => pending.extend(steps),
                Err(error) if path.is_empty() => return Err(error),
                Err(error) => drop(findings.unlistable.insert(path, error)),
            }
        }
    }

    async fn take(&self, step: Step) -> (String, Result<Content, ClientError>) {
        match step {
            Step::Folder(path) if self.known.contains(&path) => {
                (path, Ok(Content::Steps(BTreeSet::new())))
            }
            Step::Folder(path) => {
                let content = self.folder(&path).await;
                (path, content)
            }
            Step::Partitions(start) => {
                let content = self.partitions(&start).await.map(Content::Steps);
                (format!("{start}*"), content)
            }
        }
    }

    fn excluded<'p>(&self, path: &'p str) -> Option<&'p str> {
        excluded_part(self.excluded, path, '/')
    }

    async fn page(&self, prefix: &str, after: &str, max: u32) -> Result<ListPage, ClientError> {
        let bucket = &self.root.bucket;
        self.s3.list(&ListFrom { bucket, prefix, is_recursive: true, after, max }).await
    }

    async fn folder(&self, path: &str) -> Result<Content, ClientError> {
        let bucket = &self.root.bucket;
        let prefix = self.root.key(path);
        let (mut entries, mut next) = self.s3.entries(bucket, &prefix, false, None).await?;
        for marker in MARKERS {
            let name = marker.split_inclusive('/').next().unwrap_or(marker);
            let key = format!("{prefix}{name}");
            let may_follow = next.is_some() && entries.last().is_none_or(|last| last.key < key);
            if (may_follow || entries.iter().any(|entry| entry.key == key))
                && let Some(kind) = self.kind_by(&prefix, marker).await?
            {
                return Ok(Content::Table(kind));
            }
        }
        let mut steps = BTreeSet::new();
        loop {
            let folders = entries.iter().filter(|entry| entry.size.is_none());
            let names = folders.filter_map(|entry| entry.key.strip_prefix(&prefix));
            for name in names.filter(|name| !name.is_empty()) {
                let below = format!("{path}{name}");
                if self.excluded(&below).is_none() {
                    steps.insert(match name.split_once('=') {
                        Some((column, _)) => Step::Partitions(format!("{path}{column}=")),
                        None => Step::Folder(below),
                    });
                }
            }
            let Some(token) = next else {
                return Ok(Content::Steps(steps));
            };
            (entries, next) = self.s3.entries(bucket, &prefix, false, Some(&token)).await?;
        }
    }

    /// Returns the format of the table at `prefix`, if a path that begins with `marker` shows one.
    async fn kind_by(&self, prefix: &str, marker: &str) -> Result<Option<TableKind>, ClientError> {
        // Some markers count only below a folder.
        const FOLDER: &str = "table/";
        let start = format!("{prefix}{marker}");
        let mut page = self.page(&start, "", SHORT_PAGE).await?;
        loop {
            let kind = page.objects.iter().find_map(|object| {
                let path = format!("{FOLDER}{}", object.key.strip_prefix(prefix)?);
                table_of_marker(&path).filter(|(folder, _)| *folder == FOLDER).map(|(_, kind)| kind)
            });
            match page.next_after {
                Some(after) if kind.is_none() => {
                    page = self.page(&start, &after, FULL_PAGE).await?
                }
                _ => return Ok(kind),
            }
        }
    }

    /// Returns the folders with a marker among the keys that begin with `start`.
    async fn partitions(&self, start: &str) -> Result<BTreeSet<Step>, ClientError> {
        let root = self.root.key("");
        let prefix = self.root.key(start);
        let mut steps = BTreeSet::new();
        let mut after = String::new();
        // The rest of a folder is of no interest once it is known as a table, or excluded.
        let mut settled: Option<String> = None;
        loop {
            let page = self.page(&prefix, &after, FULL_PAGE).await?;
            for path in page.objects.iter().filter_map(|object| object.key.strip_prefix(&root)) {
                if settled.as_ref().is_some_and(|folder| path.starts_with(folder)) {
                    continue;
                }
                let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
                let table = table_of_marker(path).map(|(folder, _)| folder);
                // A marker above `start` belongs to a folder that was found to be no table.
                let table = table.filter(|folder| folder.starts_with(start));
                if let Some(folder) = self.excluded(table.unwrap_or(parent)) {
                    settled = Some(format!("{folder}/"));
                } else if let Some(folder) = table {
                    steps.insert(Step::Folder(folder.to_owned()));
                    settled = Some(folder.to_owned());
                }
            }
            let Some(last) = page.next_after else {
                return Ok(steps);
            };
            after = match settled.as_ref().map(|folder| format!("{root}{folder}")) {
                Some(folder) if last.starts_with(&folder) => {
                    last.max(format!("{folder}{}", char::MAX))
                }
                _ => last,
            };
        }
    }
}
