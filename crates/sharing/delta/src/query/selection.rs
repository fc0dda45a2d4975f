//! Which files a response lists: those that the table's view shows, hints keep, and the limit and the page have room for.

use super::pages::Page;
use super::request::QueryRequest;
use crate::error::Error;
use crate::ndjson::Versioned;
use futures::TryFutureExt;
use futures::future::{BoxFuture, try_join_all};
use lakeport_metadata::control::Share;
use lakeport_sharing_history::{Label, ResolvedTable};
use lakeport_sharing_pipeline::{ListedFiles, SourceBatch, SourceFiles, SourceItem, TableView};
use lakeport_table_read::{
    Change, Error as TableError, FileAction, FileBatch, FileRow, Position, Pruning,
};
use std::time::Duration;

/// Files looked at in one go, when most are left out: the client gets its first line early.
const LOOKED_AT_PER_CHUNK: usize = 4_096;
/// Comparisons with hints between two pauses, about a millisecond: other requests of the same thread
/// wait for it.
const COMPARISONS_AT_ONCE: usize = 2_048;
/// Files looked at between two pauses, however few the comparisons.
const FILES_AT_ONCE: usize = 256;
/// Longest silence while files are rewritten. Proxies and clients give up after a minute or more.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Memory of a listed file besides its statistics, about.
const FILE_BYTES: usize = 600;

/// Some rows of a batch of the table's files.
type Sources = (SourceBatch, Vec<usize>);

/// Some rows of a batch of the recipient's files.
pub(super) struct Chosen {
    /// What a commit did with them; `None` for the files of a snapshot.
    pub(super) commit: Option<(Versioned, FileAction)>,
    batch: FileBatch,
    rows: Vec<usize>,
    labels: Vec<Label>,
}

impl Chosen {
    pub(super) fn rows(&self) -> impl Iterator<Item = FileRow<'_>> {
        self.rows.iter().map(|row| self.batch.row(*row))
    }

    pub(super) fn labels(&self) -> impl Iterator<Item = Option<&Label>> {
        self.rows.iter().map(|row| self.labels.get(*row))
    }
}

/// The next part of a response.
pub(super) enum Selected {
    /// Perhaps none.
    Files(Vec<Chosen>),
    /// A commit's protocol or metadata.
    State(Change),
    /// Files are being rewritten.
    Waiting,
}

impl Selected {
    /// The memory of its files, about.
    pub(super) fn bytes(&self) -> usize {
        let Self::Files(chosen) = self else { return 0 };
        chosen
            .iter()
            .flat_map(|files| files.batch.rows())
            .map(|row| FILE_BYTES + row.stats().map_or(0, str::len))
            .sum()
    }
}

/// A batch that is being looked at.
struct AtHand {
    batch: SourceBatch,
    positions: Vec<Position>,
    n_done: usize,
}

/// The files of one response.
pub(super) struct Selection {
    files: SourceFiles,
    pub(super) view: TableView,
    table: ResolvedTable,
    at_hand: Option<AtHand>,
    /// A state that came after files that are not listed yet.
    state: Option<Change>,
    /// For the files of the table, and for what the view makes of them.
    source_pruning: Pruning,
    view_pruning: Pruning,
    rewriting: Option<BoxFuture<'static, Result<Vec<Chosen>, TableError>>>,
    /// Of `limitHint`.
    rows_left: Option<u64>,
    page: Option<Page>,
    n_chosen: usize,
    is_exhausted: bool,
    pub(super) n_pruned: u64,
}

fn count_rows(rows_left: &mut Option<u64>, n_rows: impl FnOnce() -> Option<u64>) {
    if let Some(left) = rows_left {
        *left = left.saturating_sub(n_rows().unwrap_or(0));
    }
}

impl Selection {
    pub(super) fn new(
        mut files: SourceFiles,
        view: TableView,
        share: &Share,
        table: &ResolvedTable,
        hints: Option<&QueryRequest>,
        rows_left: Option<u64>,
        page: Option<Page>,
    ) -> Self {
        let sql = hints.map_or(&[][..], |hints| &hints.predicate_hints);
        let json = hints.and_then(|hints| hints.json_predicate_hints.as_deref());
        let schema = &view.snapshot().schema;
        let source_pruning = view.source_pruning(sql, json, share.prunes_before_copy);
        files.skip_unmatched(&source_pruning);
        Self {
            source_pruning,
            view_pruning: if view.may_replace_files() {
                Pruning::new(schema, sql, json)
            } else {
                Pruning::new(schema, &[], None)
            },
            table: table.clone(),
            at_hand: None,
            state: None,
            rewriting: None,
            is_exhausted: false,
            n_chosen: 0,
            n_pruned: 0,
            files,
            view,
            rows_left,
            page,
        }
    }

    /// Whether everything has been selected.
    pub(super) fn is_over(&self) -> bool {
        self.rewriting.is_none() && (self.is_exhausted || self.rows_left == Some(0))
    }

    /// Once it is over.
    pub(super) fn next_page_token(&self) -> Option<String> {
        self.page.as_ref()?.next_token(self.rows_left)
    }

    /// What comes next: at most so many files.
    pub(super) async fn next(&mut self, n_files: usize) -> Result<Selected, Error> {
        let selected = self.select(n_files).await;
        let selected = selected.map_err(|error| Error::of_read(&self.table, error))?;
        if let (Selected::Files(chosen), Some(page)) = (&selected, &mut self.page) {
            let n_files = chosen.iter().map(|files| files.rows.len()).sum();
            page.n_left = page.n_left.saturating_sub(n_files);
        }
        Ok(selected)
    }

    async fn select(&mut self, n_files: usize) -> Result<Selected, TableError> {
        let mut rewriting = match self.rewriting.take() {
            Some(rewriting) => rewriting,
            None => {
                if let Some(state) = self.state.take() {
                    return Ok(Selected::State(state));
                }
                let at_once = self.view.files_at_once(self.rows_left.map(|_| self.n_chosen));
                let chosen = self.choose(n_files.min(at_once)).await?;
                self.n_chosen += chosen.iter().map(|(_, rows)| rows.len()).sum::<usize>();
                let mapped = through_view(self.view.clone(), chosen);
                if !self.view.may_replace_files() {
                    return Ok(Selected::Files(mapped.await?));
                }
                Box::pin(mapped)
            }
        };
        let Ok(rewritten) = tokio::time::timeout(SILENCE_MAX, &mut rewriting).await else {
            self.rewriting = Some(rewriting);
            return Ok(Selected::Waiting);
        };
        let mut rewritten = rewritten?;
        let keeps_table = self.view.keeps_table();
        for Chosen { batch, rows, .. } in &mut rewritten {
            rows.retain(|row| {
                let row = batch.row(*row);
                // A placeholder would show that the bounds of withheld rows match the hints.
                let is_kept = self.view_pruning.is_empty()
                    || (keeps_table && row.rewritten_path().is_none())
                    || self.view_pruning.keeps(&row) && row.n_rows() != Some(0);
                self.n_pruned += u64::from(!is_kept);
                let is_listed = is_kept && self.rows_left != Some(0);
                if is_listed {
                    count_rows(&mut self.rows_left, || row.n_rows());
                }
                is_listed
            });
        }
        Ok(Selected::Files(rewritten))
    }

    /// The next files of the table that hints keep. When the page is full, it finds the first file of the next one.
    async fn choose(&mut self, n_files: usize) -> Result<Vec<Sources>, TableError> {
        let at_once = COMPARISONS_AT_ONCE / self.source_pruning.n_comparisons().max(1);
        let at_once = at_once.clamp(1, FILES_AT_ONCE);
        let room = self.page.as_ref().map_or(usize::MAX, |page| page.n_left);
        let n_files = n_files.min(room).max(1);
        let mut chosen = Vec::new();
        let mut n_chosen = 0;
        let mut n_looked_at = 0;
        while !self.is_over() && n_chosen < n_files && n_looked_at < LOOKED_AT_PER_CHUNK {
            if n_looked_at > 0 {
                tokio::task::yield_now().await;
            }
            let Some(at_hand) = &mut self.at_hand else {
                self.fetch().await?;
                if self.state.is_some() {
                    break;
                }
                continue;
            };
            let batch = &at_hand.batch;
            let mut rows = Vec::new();
            let end = batch.n_files().min(at_hand.n_done + at_once.min(n_files - n_chosen));
            n_looked_at += end - at_hand.n_done;
            while at_hand.n_done < end && self.rows_left != Some(0) {
                let row = at_hand.n_done;
                // Hints must not decide whether a page follows by the statistics of files that a view withholds.
                let is_next = room == 0 && !self.view.keeps_table();
                if !is_next && !batch.may_match(row, &self.source_pruning) {
                    self.n_pruned += 1;
                } else if let Some(page) = self.page.as_mut().filter(|_| room == 0) {
                    page.next = Some(at_hand.positions[row]);
                    self.is_exhausted = true;
                    break;
                } else {
                    count_rows(&mut self.rows_left, || self.view.n_rows(batch, row));
                    rows.push(row);
                }
                at_hand.n_done += 1;
            }
            if !rows.is_empty() {
                n_chosen += rows.len();
                chosen.push((batch.clone(), rows));
            }
            if at_hand.n_done == batch.n_files() {
                self.at_hand = None;
            }
        }
        Ok(chosen)
    }

    async fn fetch(&mut self) -> Result<(), TableError> {
        let next = self.files.next(&self.view).await?;
        self.n_pruned += self.files.take_skipped();
        match next {
            None => self.is_exhausted = true,
            Some(SourceItem::State(change)) => self.state = Some(change),
            Some(SourceItem::Files(batch, positions)) => {
                self.at_hand = Some(AtHand { batch: *batch, positions, n_done: 0 });
            }
        }
        Ok(())
    }
}

/// What the recipient gets for these files of the table.
async fn through_view(view: TableView, sources: Vec<Sources>) -> Result<Vec<Chosen>, TableError> {
    let listed = sources.into_iter().map(|(batch, rows)| {
        let commit = batch.commit.map(|(timestamp, action)| {
            let version = batch.version;
            let timestamp = Some(timestamp);
            (Versioned { version, timestamp }, action)
        });
        view.list(batch, rows).map_ok(move |ListedFiles { batch, rows, labels }| Chosen {
            commit,
            batch,
            rows,
            labels,
        })
    });
    try_join_all(Vec::from_iter(listed)).await
}
