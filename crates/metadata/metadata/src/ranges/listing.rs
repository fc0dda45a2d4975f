//! One page of a listing, from as many ranges as it takes.
//!
//! Each range gets the same query and applies its markers, so pages and markers are those of a single group.

use super::call::{self, unexpected};
use super::map::RangeMap;
use crate::index::limits::{MAX_INTERNAL_PAGE, MAX_PAGE};
use crate::index::{IndexMachine, prefix_end};
use crate::{MetadataClient, MetadataError};
use bytes::Bytes;
use lakeport_env::Mutant;
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::list_range::Kind as Listing;
use lakeport_proto::index::{ListRange, query, range_query};

/// Answers `ListObjects`, `ListVersions` or `ListUploads` over the ranges of a bucket. Any other query goes to its home.
///
/// The answer is `Missing` with `STALE_RANGE` if the map is out of date.
pub async fn list(
    client: &dyn MetadataClient,
    map: &RangeMap,
    query: query::Kind,
) -> Result<Answer, MetadataError> {
    let mut listing = match query {
        query::Kind::ListObjects(q) if !map.is_single() => Listing::Objects(q),
        query::Kind::ListVersions(q) if !map.is_single() => Listing::Versions(q),
        query::Kind::ListUploads(q) if !map.is_single() => Listing::Uploads(q),
        other => return client.query_index(map.home, other).await,
    };
    let (prefix, mut from, max) = bounds(&listing);
    let mut page: Option<Answer> = None;
    loop {
        let room = max - page.as_ref().map_or(0, n_items);
        // A full page asks for one more item, to learn whether it is the last.
        set_max(&mut listing, if max == 0 { 0 } else { room.max(1) });
        let group = map.group_of(&from);
        let ask =
            range_query::Kind::List(ListRange { from: from.into(), kind: Some(listing.clone()) });
        let (next, end) = match call::ask(client, group, ask).await? {
            Answer::RangePage(found) => (
                IndexMachine::decode_answer(found.answer).map_err(|_| unexpected(group))?,
                found.end,
            ),
            other => return Ok(other),
        };
        let so_far = match (page.take(), next) {
            (_, Answer::Missing(missing)) => return Ok(Answer::Missing(missing)),
            (None, next) => next,
            (Some(full), next) if room == 0 && (n_items(&next) > 0 || is_truncated(&next)) => {
                return Ok(truncate(full));
            }
            (Some(before), next) => append(before, next).ok_or_else(|| unexpected(group))?,
        };
        // A common prefix may reach into the next ranges.
        from = match common_prefixes(&so_far).last() {
            Some(common) if end.starts_with(common.as_str()) => {
                prefix_end(common.as_bytes()).unwrap_or_default()
            }
            _ => end.into_bytes(),
        };
        let is_last = from.is_empty() || !from.starts_with(&prefix);
        if max == 0 || is_truncated(&so_far) || is_last || Mutant::FirstRangeOnly.is_on() {
            return Ok(so_far);
        }
        page = Some(so_far);
    }
}

/// The prefix, a key at or before the first item, and the most items of the page.
fn bounds(listing: &Listing) -> (Vec<u8>, Vec<u8>, usize) {
    let at_most = |n: u32, limit: usize| usize::try_from(n).map_or(limit, |n| n.min(limit));
    let (prefix, marker, max) = match listing {
        Listing::Objects(q) if q.internal && q.max_keys == 0 => {
            (&q.prefix, &q.after, MAX_INTERNAL_PAGE)
        }
        Listing::Objects(q) if q.internal => {
            (&q.prefix, &q.after, at_most(q.max_keys, MAX_INTERNAL_PAGE))
        }
        Listing::Objects(q) => (&q.prefix, &q.after, at_most(q.max_keys, MAX_PAGE)),
        Listing::Versions(q) => (&q.prefix, &q.key_marker, at_most(q.max_keys, MAX_PAGE)),
        Listing::Uploads(q) => (&q.prefix, &q.key_marker, at_most(q.max_uploads, MAX_PAGE)),
    };
    let from = if marker.starts_with(prefix.as_str()) { marker } else { prefix };
    (prefix.clone().into_bytes(), from.clone().into_bytes(), max)
}

fn set_max(listing: &mut Listing, max: usize) {
    let max = u32::try_from(max).unwrap_or(u32::MAX);
    match listing {
        Listing::Objects(q) => q.max_keys = max,
        Listing::Versions(q) => q.max_keys = max,
        Listing::Uploads(q) => q.max_uploads = max,
    }
}

fn common_prefixes(page: &Answer) -> &[String] {
    match page {
        Answer::Objects(page) => &page.common_prefixes,
        Answer::Versions(page) => &page.common_prefixes,
        Answer::Uploads(page) => &page.common_prefixes,
        _ => &[],
    }
}

fn n_items(page: &Answer) -> usize {
    let n_keys = match page {
        Answer::Objects(page) => page.objects.len(),
        Answer::Versions(page) => page.versions.len(),
        Answer::Uploads(page) => page.uploads.len(),
        _ => 0,
    };
    n_keys + common_prefixes(page).len()
}

fn is_truncated(page: &Answer) -> bool {
    match page {
        Answer::Objects(page) => page.truncated,
        Answer::Versions(page) => page.truncated,
        Answer::Uploads(page) => page.truncated,
        _ => false,
    }
}

/// The items of both pages, with the markers of the second; `None` if they are of different kinds.
fn append(before: Answer, mut next: Answer) -> Option<Answer> {
    fn prepend<T>(mut before: Vec<T>, next: &mut Vec<T>) {
        before.append(next);
        *next = before;
    }
    match (before, &mut next) {
        (Answer::Objects(before), Answer::Objects(next)) => {
            prepend(before.objects, &mut next.objects);
            prepend(before.common_prefixes, &mut next.common_prefixes);
        }
        (Answer::Versions(before), Answer::Versions(next)) => {
            prepend(before.versions, &mut next.versions);
            prepend(before.common_prefixes, &mut next.common_prefixes);
        }
        (Answer::Uploads(before), Answer::Uploads(next)) => {
            prepend(before.uploads, &mut next.uploads);
            prepend(before.common_prefixes, &mut next.common_prefixes);
        }
        _ => return None,
    }
    Some(next)
}

/// Makes the next page continue after the last item of this one.
fn truncate(mut page: Answer) -> Answer {
    let common = common_prefixes(&page).last().cloned().unwrap_or_default();
    match &mut page {
        Answer::Objects(page) => {
            let last = page.objects.last().map(|last| last.key.clone());
            page.next_after = last.unwrap_or_default().max(common);
            page.truncated = true;
        }
        Answer::Versions(page) => {
            (page.next_key_marker, page.next_version_id_marker) = match page.versions.last() {
                Some(last) if last.key > common => (last.key.clone(), last.version_id.clone()),
                _ => (common, String::new()),
            };
            page.truncated = true;
        }
        Answer::Uploads(page) => {
            (page.next_key_marker, page.next_upload_id_marker) = match page.uploads.last() {
                Some(last) if last.key > common => (last.key.clone(), last.upload_id.clone()),
                _ => (common, Bytes::new()),
            };
            page.truncated = true;
        }
        _ => {}
    }
    page
}
