//! Completes a search from the archive, with the records that no node has searched in its journal.

use super::filter::{Filter, Period};
use super::local::{Part, Request, Response, expiry_warnings, gap_warnings, warning};
use crate::archive::{Entry, Manifest, Store, has_left, longest};
use crate::audit::Audit;
use crate::times;
use lakeport_admin_api::{AuditWarning, AuditWarningKind as Kind};
use lakeport_metadata::control::Node;
use lakeport_object::Error;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long a search waits for the archive's listings.
pub(super) const LIST_TIME_MAX: Duration = Duration::from_secs(10);

/// What the responses of the nodes leave to the archive.
#[derive(Default)]
pub(super) struct Rest {
    /// Nodes that were not asked, and why.
    pub(super) absent: Vec<(Node, String)>,
    pub(super) unsearched: Vec<Entry>,
    pub(super) searched: Vec<Entry>,
}

impl Audit {
    pub(super) async fn search_archive(
        &self,
        request: Request,
        mut rest: Rest,
        has_archive: bool,
    ) -> Response {
        let mut warnings = Vec::new();
        let Some(filter) = request.filter() else {
            let members = rest.absent.iter().filter(|(node, _)| !has_left(node));
            warnings.extend(members.map(|(node, why)| {
                let text = format!("could not be asked: {why}");
                warning(node.id.0, Kind::Unreachable, &text)
            }));
            return Response { warnings, ..Response::default() };
        };
        let deadline = Instant::now() + LIST_TIME_MAX;
        for (node, mut why) in rest.absent {
            let seen_ms = self.0.archive.left_ms(node.id.0);
            if seen_ms.is_some_and(|seen_ms| seen_ms < filter.period.since_ms) {
                continue;
            }
            let listed = if has_archive {
                timeout_at(deadline, self.list_node(node.id.0)).await
            } else {
                Ok(Ok(Default::default()))
            };
            let listed = listed.map_err(|_| "it does not respond".to_owned());
            let listed = listed.and_then(|listed| listed.map_err(|error| error.to_string()));
            let (mut manifest, entries) = listed.unwrap_or_else(|error| {
                why = format!("{why}; the archive can't be read: {error}");
                Default::default()
            });
            let left_ms = manifest.left_ms.into_iter().chain(seen_ms).min();
            manifest.left_ms = left_ms.filter(|_| has_left(&node));
            warnings.extend(lacks(node.id.0, node.joined.0, &why, &manifest, filter));
            rest.unsearched.extend(entries);
        }
        let parts = parts(rest.unsearched, &rest.searched, filter);
        let mut response = Response::default();
        if !parts.is_empty() {
            response = self.scan(Arc::new(request), parts).await;
        }
        response.warnings.extend(warnings);
        response
    }

    /// The manifest first, so that the entries have all that it promises.
    async fn list_node(&self, node: u64) -> Result<(Manifest, Vec<Entry>), Error> {
        let store: Option<Store> = self.archive_store().await?;
        match store {
            Some(store) => Ok((store.manifest(node).await?, store.entries(node).await?)),
            None => Ok(Default::default()),
        }
    }
}

/// Each record of `copies` once, unless it is in one of `searched`.
fn parts(copies: Vec<Entry>, searched: &[Entry], filter: &Filter) -> Vec<Part> {
    let searched = longest(searched.to_vec()).0.into_iter();
    let searched: BTreeMap<_, _> =
        searched.map(|entry| (entry.segment(), entry.extent.n_records)).collect();
    let part = |entry: Entry| {
        let n_skipped = searched.get(&entry.segment()).copied().unwrap_or(0);
        (n_skipped < entry.extent.n_records && filter.may_match(entry.stream, entry.extent))
            .then_some(Part::Archived { entry, n_skipped })
    };
    longest(copies).0.into_iter().filter_map(part).collect()
}

/// What a search may miss of a node that was not asked.
fn lacks(
    node: u64,
    joined_ms: u64,
    why: &str,
    manifest: &Manifest,
    filter: &Filter,
) -> Vec<AuditWarning> {
    let to_ms = manifest.left_ms.unwrap_or(u64::MAX);
    let mut gaps = manifest.gaps.clone();
    for gap in &mut gaps {
        gap.to_ms = gap.to_ms.min(to_ms);
    }
    let mut warnings = gap_warnings(node, &gaps, filter.period, filter.wants().1);
    warnings.extend(expiry_warnings(node, manifest.expired_ms, filter));
    warnings.extend(unreachable(node, joined_ms, why, manifest, filter.period));
    warnings
}

/// The warning about a node that was not asked, if the period has a time that its archive may lack.
pub(super) fn unreachable(
    node: u64,
    joined_ms: u64,
    why: &str,
    manifest: &Manifest,
    period: Period,
) -> Option<AuditWarning> {
    let from_ms = manifest.complete_ms.max(joined_ms);
    period.overlaps(from_ms, manifest.left_ms.unwrap_or(u64::MAX)).then(|| {
        let from = times::print(from_ms);
        let span = match manifest.left_ms {
            Some(left_ms) => format!("from {from} to {}", times::print(left_ms)),
            None => format!("since {from}"),
        };
        let text = format!("could not be asked, so its records {span} may be missing: {why}");
        warning(node, Kind::Unreachable, &text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::{Cause, Extent, Gap, Stream};

    fn between(since_ms: u64, until_ms: u64) -> Filter {
        let mut filter = Filter::default();
        (filter.period.since_ms, filter.period.until_ms) = (since_ms, until_ms);
        filter
    }

    fn entry(node: u64, id: u64, n_records: u64) -> Entry {
        let extent = Extent { n_records, min_ms: id, max_ms: id + 5 };
        Entry { node, stream: Stream::Requests, id, extent, bytes: 1 }
    }

    #[test]
    fn no_record_is_searched_twice() {
        let copies = [(1, 10, 3), (1, 10, 5), (2, 10, 4), (1, 20, 6), (1, 90, 1)];
        let copies = copies.map(|(node, id, n)| entry(node, id, n)).to_vec();
        let searched = [entry(1, 20, 6), entry(2, 10, 1)];
        let part = |entry, n_skipped| Part::Archived { entry, n_skipped };
        assert_eq!(
            parts(copies, &searched, &between(0, 50)),
            [part(entry(1, 10, 5), 0), part(entry(2, 10, 4), 1)]
        );
    }

    #[test]
    fn only_the_time_after_the_last_upload_is_in_doubt() {
        let mut manifest = Manifest { complete_ms: 500, ..Manifest::default() };
        let kinds = |manifest: &Manifest, since_ms, until_ms| -> Vec<Kind> {
            let found = lacks(1, 100, "why", manifest, &between(since_ms, until_ms));
            found.into_iter().map(|warning| warning.kind).collect()
        };
        assert!(kinds(&manifest, 0, 500).is_empty());
        assert_eq!(kinds(&manifest, 900, 999), [Kind::Unreachable]);
        manifest.left_ms = Some(600);
        assert_eq!(kinds(&manifest, 0, 501), [Kind::Unreachable]);
        manifest.gaps = vec![Gap::new(Cause::Disabled, 200, u64::MAX)];
        assert_eq!(kinds(&manifest, 0, 300), [Kind::NotRecorded]);
        assert!(kinds(&manifest, 601, 999).is_empty());
        assert!(kinds(&Manifest::default(), 0, 100).is_empty());
        assert_eq!(kinds(&Manifest::default(), 0, 101), [Kind::Unreachable]);
    }
}
