//! Listings against the naive model: all pages together are the naive listing, whatever the keys,
//! prefix, delimiter and page size, and no page is longer than asked for.

use super::harness::*;
use super::naive_listing::{Item, item_of, list};
use crate::index::limits::{INITIAL_RANGE_EPOCH, SCAN_BUDGET_ROWS};
use bytes::Bytes;
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::query::Kind as Query;
use lakeport_proto::index::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn fill(keys: &BTreeMap<String, bool>) -> Group {
    let mut g = Group::new();
    g.set_versioning(BUCKET, Versioning::Enabled);
    let mut commands = Vec::new();
    for (key, is_live) in keys {
        let nonce = g.nonce();
        commands.push(Command::CommitVersion(CommitVersion {
            bucket_id: BUCKET,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: key.clone(),
            object: Some(ObjectVersion {
                nonce,
                ..object("e", body::Kind::Inline(Bytes::from_static(b"body")))
            }),
            ..CommitVersion::default()
        }));
        if !is_live {
            commands.push(Command::DeleteObject(g.delete_command(key, "")));
        }
    }
    for batch in commands.chunks(1_000) {
        for outcome in g.batch(batch.to_vec()) {
            assert!(!matches!(outcome, outcome::Kind::Refused(_)), "{outcome:?}");
        }
    }
    g
}

fn page(g: &Group, q: &ListObjects) -> ObjectPage {
    match g.query(Query::ListObjects(q.clone())) {
        Answer::Objects(page) => page,
        answer => panic!("{answer:?}"),
    }
}

fn items(page: &ObjectPage) -> Vec<Item> {
    let keys = page.objects.iter().map(|o| Item::Key(o.key.clone()));
    let prefixes = page.common_prefixes.iter().map(|p| Item::Prefix(p.clone()));
    let mut all: Vec<Item> = keys.chain(prefixes).collect();
    all.sort_by(|a, b| a.text().as_bytes().cmp(b.text().as_bytes()));
    all
}

/// All pages of a listing; each is checked for its length and its order.
fn all_pages(g: &Group, q: &ListObjects) -> Vec<Item> {
    let mut q = q.clone();
    let mut all = Vec::new();
    loop {
        let page = page(g, &q);
        let found = items(&page);
        assert!(found.len() <= q.max_keys as usize);
        assert!(page.objects.is_sorted_by(|a, b| a.key < b.key));
        assert!(page.common_prefixes.is_sorted_by(|a, b| a < b));
        all.extend(found);
        if !page.truncated {
            assert_eq!(page.next_after, "");
            return all;
        }
        // A marker inside a common prefix may be followed by that prefix itself.
        let goes_on = page.next_after > q.after || q.after.starts_with(&page.next_after);
        assert!(goes_on && page.next_after != q.after, "{q:?} {page:?}");
        q.after = page.next_after;
    }
}

fn key_strategy() -> impl Strategy<Value = String> {
    // Few letters, so that prefixes, delimiters and keys meet in every way; é and U+10FFFF for keys
    // of several bytes, U+0001 for what lies closest to the end of a key.
    "[ab/é\u{1}\u{10ffff}-]{1,5}"
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn objects_equal_the_naive_listing(
        keys in prop::collection::btree_map(key_strategy(), any::<bool>(), 0..40),
        prefix in "[ab/é-]{0,2}",
        delimiter in prop::sample::select(vec!["", "/", "a", "-", "é", "//", "ab", "/a", "\u{10ffff}"]),
        after in prop_oneof![Just(String::new()), key_strategy()],
        max_keys in 1u32..8,
    ) {
        let g = fill(&keys);
        let live = || keys.iter().filter(|(_, is_live)| **is_live).map(|(key, _)| key.as_str());
        let q = ListObjects {
            bucket_id: BUCKET,
            prefix: prefix.clone(),
            delimiter: delimiter.into(),
            after: after.clone(),
            max_keys,
            internal: false,
view: None,
        };
        prop_assert_eq!(all_pages(&g, &q), list(live(), &prefix, delimiter, &after));
        let whole = ListObjects { max_keys: 1_000, internal: true, ..q };
        prop_assert_eq!(all_pages(&g, &whole), list(live(), &prefix, delimiter, &after));
    }

    #[test]
    fn versions_equal_the_naive_listing(
        keys in prop::collection::btree_map(key_strategy(), any::<bool>(), 0..20),
        prefix in "[ab/é-]{0,2}",
        delimiter in prop::sample::select(vec!["", "/", "a", "é", "//"]),
        max_keys in 1u32..6,
    ) {
        let g = fill(&keys);
        let mut expected = Vec::new();
        for item in list(keys.keys().map(String::as_str), &prefix, delimiter, "") {
            if let Item::Key(key) = &item && !keys[key] {
                // The delete marker and the object below it.
                expected.push(item.clone());
            }
            expected.push(item);
        }
        let mut found = vec![];
        let mut key_marker = String::new();
        let mut version_id_marker = String::new();
        loop {
            let q = ListVersions {
                bucket_id: BUCKET, prefix: prefix.clone(), delimiter: delimiter.into(),
                key_marker, version_id_marker, max_keys,
            };
            let Answer::Versions(page) = g.query(Query::ListVersions(q)) else { panic!() };
            let n = page.versions.len() + page.common_prefixes.len();
            prop_assert!(n <= max_keys as usize);
            let keys = page.versions.into_iter().map(|v| Item::Key(v.key));
            let mut items: Vec<Item> = keys.chain(page.common_prefixes.into_iter().map(Item::Prefix)).collect();
            items.sort_by(|a, b| a.text().as_bytes().cmp(b.text().as_bytes()));
            found.extend(items);
            if !page.truncated { break; }
            (key_marker, version_id_marker) = (page.next_key_marker, page.next_version_id_marker);
        }
        prop_assert_eq!(found, expected);
    }

    #[test]
    fn uploads_equal_the_naive_listing(
        uploads in prop::collection::btree_set((key_strategy(), 0u8..4), 0..20),
        prefix in "[ab/é-]{0,2}",
        delimiter in prop::sample::select(vec!["", "/", "a", "é", "//"]),
        max_uploads in 1u32..6,
    ) {
        let mut g = Group::new();
        let mut expected: Vec<(Item, Vec<u8>)> = Vec::new();
        for (n, (key, _)) in uploads.iter().enumerate() {
            let id = vec![u8::try_from(n).unwrap(); 16];
            g.ok(Command::CreateUpload(CreateUpload {
                bucket_id: BUCKET, range_epoch: 1, key: key.clone(), upload_id: id.clone().into(),
                ..CreateUpload::default()
            }));
            match item_of(key, &prefix, delimiter) {
                Some(item @ Item::Key(_)) => expected.push((item, id)),
                Some(item) => expected.push((item, Vec::new())),
                None => {}
            }
        }
        expected.sort_by(|a, b| (a.0.text().as_bytes(), &a.1).cmp(&(b.0.text().as_bytes(), &b.1)));
        expected.dedup_by(|a, b| a == b && matches!(a.0, Item::Prefix(_)));
        let mut found = Vec::new();
        let mut key_marker = String::new();
        let mut upload_id_marker = Bytes::new();
        loop {
            let q = ListUploads {
                bucket_id: BUCKET, prefix: prefix.clone(), delimiter: delimiter.into(),
                key_marker, upload_id_marker, max_uploads,
            };
            let Answer::Uploads(page) = g.query(Query::ListUploads(q)) else { panic!() };
            prop_assert!(page.uploads.len() + page.common_prefixes.len() <= max_uploads as usize);
            let keys = page.uploads.into_iter().map(|u| (Item::Key(u.key), u.upload_id.to_vec()));
            let prefixes = page.common_prefixes.into_iter().map(|p| (Item::Prefix(p), Vec::new()));
            let mut items: Vec<_> = keys.chain(prefixes).collect();
            items.sort_by(|a, b| (a.0.text().as_bytes(), &a.1).cmp(&(b.0.text().as_bytes(), &b.1)));
            found.extend(items);
            if !page.truncated { break; }
            (key_marker, upload_id_marker) = (page.next_key_marker, page.next_upload_id_marker);
        }
        prop_assert_eq!(found, expected);
    }
}

fn live(keys: &[&str]) -> BTreeMap<String, bool> {
    keys.iter().map(|key| ((*key).to_owned(), true)).collect()
}

fn query(max_keys: u32) -> ListObjects {
    ListObjects { bucket_id: BUCKET, max_keys, ..ListObjects::default() }
}

/// rustfs#2905: max-keys over 1,000 gave 1,001 keys and IsTruncated=false.
#[test]
fn pages_are_clamped_and_exact() {
    let keys: Vec<String> = (0..1_001).map(|n| format!("{n:05}")).collect();
    let g = fill(&keys.iter().map(|key| (key.clone(), true)).collect());
    let first = page(&g, &query(5_000));
    assert_eq!((first.objects.len(), first.truncated), (1_000, true));
    assert_eq!(first.next_after, keys[999]);
    let exact = page(&g, &ListObjects { after: keys[0].clone(), ..query(1_000) });
    assert_eq!((exact.objects.len(), exact.truncated), (1_000, false));
    let none = page(&g, &query(0));
    assert_eq!((none.objects.len(), none.truncated), (0, false));
    let all = ListObjects { internal: true, ..query(0) };
    assert_eq!(page(&g, &all).objects.len(), 1_001);
}

/// What is listed, and that nothing of the body or the headers comes along.
#[test]
fn a_listing_shows_the_summary() {
    let g = fill(&live(&["a"]));
    let found = page(&g, &query(10)).objects.remove(0);
    let object = found.object.unwrap();
    assert_eq!((object.size, object.etag.as_str()), (4, "e"));
    assert_eq!(object.owner, "alice");
    assert!(object.modified_ms > 0 && object.commit_order > 0);
    assert!(object.body.is_none() && object.headers.is_empty());
}

#[test]
fn keys_are_flat() {
    let keys = live(&["a", "a/", "a//b", "a/b", "/a", "./a", "../a", "é"]);
    let g = fill(&keys);
    let expected: Vec<Item> = keys.keys().map(|key| Item::Key(key.clone())).collect();
    assert_eq!(all_pages(&g, &query(3)), expected);
}

#[test]
fn odd_markers_and_prefixes() {
    let g = fill(&live(&["a", "a/b", "a/c", "b"]));
    let check = |after: &str, prefix: &str, delimiter: &str, expected: &[&str]| {
        let q = ListObjects {
            after: after.into(),
            prefix: prefix.into(),
            delimiter: delimiter.into(),
            ..query(10)
        };
        let found = items(&page(&g, &q));
        let texts: Vec<&str> = found.iter().map(Item::text).collect();
        assert_eq!(texts, expected, "{after:?} {prefix:?} {delimiter:?}");
    };
    check("a/", "", "/", &["b"]);
    check("a/b", "", "/", &["a/", "b"]);
    check("a/b", "", "", &["a/c", "b"]);
    check("a/b\0", "", "", &["a/c", "b"]);
    check("a/\0", "", "/", &["a/", "b"]);
    check("a\0zz", "", "", &["a/b", "a/c", "b"]);
    check("", "a\0", "", &[]);
    check("", "", "\0", &["a", "a/b", "a/c", "b"]);
    check("zz", "", "", &[]);
    check("zz", "a", "", &[]);
    check("0", "a/", "", &["a/b", "a/c"]);
    check("", &"a".repeat(5_000), "", &[]);
    check("\u{10ffff}", "", "/", &[]);
    // The same odd markers among older versions and uploads.
    for marker in ["a\0", "a\0\u{1}zzzzzzzzzz", "a/b\0", "\0", "a"] {
        for version in ["", "null", "nonsense"] {
            let q = ListVersions {
                bucket_id: BUCKET,
                key_marker: marker.into(),
                version_id_marker: version.into(),
                max_keys: 10,
                ..ListVersions::default()
            };
            assert!(matches!(g.query(Query::ListVersions(q)), Answer::Versions(_)));
        }
    }
}

#[test]
fn delete_markers_are_read_once_and_hide_no_later_object() {
    let dead = (0..3_000).map(|n| (format!("dead/{n:04}"), false));
    let mut g = fill(&dead.chain([("a/1".into(), true), ("z/1".into(), true)]).collect());
    let folders = ListObjects { delimiter: "/".into(), ..query(10) };
    let (first, n_scanned) = g.counted_query(Query::ListObjects(folders.clone()));
    assert!(n_scanned > 3_000);
    g.put("z/2", "e");
    let (second, n_scanned) = g.counted_query(Query::ListObjects(folders));
    assert!(second == first && n_scanned < 10, "{n_scanned} rows for {second:?}");
    g.put("dead/1000", "e");
    g.put("dead/2000x", "e");
    let marker = g.delete("dead/1000", "").version_id;
    assert_eq!(g.keys(BUCKET), ["a/1", "dead/2000x", "z/1", "z/2"]);
    g.delete("dead/1000", &marker);
    assert_eq!(g.keys(BUCKET), ["a/1", "dead/1000", "dead/2000x", "z/1", "z/2"]);
}

/// minio#21621 and its like: a page over a million deleted keys must end, and say that it did.
#[test]
fn delete_markers_do_not_make_a_page_endless() {
    let n = SCAN_BUDGET_ROWS + 500;
    let mut keys: BTreeMap<String, bool> =
        (0..n).map(|n| (format!("dead/{n:07}"), false)).collect();
    keys.insert("dead/".into(), false);
    keys.insert("dead/9999999".into(), true);
    keys.insert("live".into(), true);
    for delimiter in ["", "/"] {
        let g = fill(&keys);
        let q = ListObjects { delimiter: delimiter.into(), ..query(10) };
        let first = page(&g, &q);
        assert!(first.truncated && items(&first).is_empty(), "{delimiter:?}");
        let rest = ListObjects { after: first.next_after, ..q };
        let expected = match delimiter {
            "" => vec![Item::Key("dead/9999999".into()), Item::Key("live".into())],
            _ => vec![Item::Prefix("dead/".into()), Item::Key("live".into())],
        };
        assert_eq!(items(&page(&g, &rest)), expected);
    }
}

/// A page whose budget ends on a deleted key that reads like a common prefix must not skip what
/// lies below it.
#[test]
fn the_budget_may_end_at_a_deleted_folder_marker() {
    let mut keys: BTreeMap<String, bool> =
        (0..SCAN_BUDGET_ROWS - 1).map(|n| (format!("dead{n:07}"), false)).collect();
    keys.insert("dir/".into(), false);
    keys.insert("dir/file".into(), true);
    let g = fill(&keys);
    let q = ListObjects { delimiter: "/".into(), ..query(10) };
    assert_eq!(all_pages(&g, &q), [Item::Prefix("dir/".into())]);
}
