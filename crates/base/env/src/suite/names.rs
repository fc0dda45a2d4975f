//! Names and lengths: what `create`, `open`, `list`, `remove` and `close` promise.

use super::pattern::{assert_same, pattern};
use super::{Subject, kind, read, write};
use crate::{ALIGN, AlignedBuf, FileId, MAX_NAME_BYTES, round_up};
use std::io::ErrorKind;
use tokio::task::JoinSet;

const PAGE: u64 = ALIGN as u64;

/// A created file is listed and opens with its length; a removed one is gone.
pub async fn names_come_and_go(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    assert_eq!(io.list().await.expect("list"), vec![]);
    assert_eq!(kind(io.open("a").await), ErrorKind::NotFound);

    let a = io.create("a", 4 * PAGE).await.expect("create");
    let b = io.create("b.seg", 16 * PAGE).await.expect("create");
    assert_ne!(a, b);
    let mut listed = io.list().await.expect("list");
    listed.sort();
    assert_eq!(listed, vec![("a".to_owned(), 4 * PAGE), ("b.seg".to_owned(), 16 * PAGE)]);

    io.close(a).await.expect("close");
    let (again, len) = io.open("a").await.expect("open");
    assert_eq!(len, 4 * PAGE);
    assert_ne!(again, a, "an id is never used again");
    io.close(again).await.expect("close");

    io.remove("a").await.expect("remove");
    assert_eq!(kind(io.open("a").await), ErrorKind::NotFound);
    assert_eq!(kind(io.remove("a").await), ErrorKind::NotFound);
    let listed = io.list().await.expect("list");
    assert_eq!(listed, vec![("b.seg".to_owned(), 16 * PAGE)]);

    let a = io.create("a", 8 * PAGE).await.expect("a free name again");
    let page = read(io, a, 0, ALIGN).await;
    assert_same(&page, &[0; ALIGN], "a new file under an old name");
}

/// A name in use is refused, and the file behind it stays as it is.
pub async fn name_in_use_is_refused(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let file = io.create("a", PAGE).await.expect("create");
    write(io, file, 0, pattern(1, ALIGN)).await;
    let refused = io.create("a", 2 * PAGE).await;
    assert_eq!(kind(refused), ErrorKind::AlreadyExists);
    assert_same(&read(io, file, 0, ALIGN).await, &pattern(1, ALIGN), "old");
    let listed = io.list().await.expect("list");
    assert_eq!(listed, vec![("a".to_owned(), PAGE)]);
}

/// Of many creates of one name at once exactly one succeeds.
pub async fn racing_creates_have_one_winner(make: &dyn Fn() -> Subject) {
    let subject = make();
    let mut racers = JoinSet::new();
    for _ in 0..16 {
        racers.spawn(subject.io.create("a", PAGE));
    }
    let results = racers.join_all().await;
    assert_eq!(results.iter().filter(|r| r.is_ok()).count(), 1);
    for refused in results.into_iter().filter(Result::is_err) {
        assert_eq!(kind(refused), ErrorKind::AlreadyExists);
    }
    let listed = subject.io.list().await.expect("list");
    assert_eq!(listed, vec![("a".to_owned(), PAGE)]);
}

/// A name that could leave the directory, hide or not fit is refused everywhere.
pub async fn bad_name_is_refused(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let long = "x".repeat(MAX_NAME_BYTES + 1);
    for name in ["", ".", "..", ".hidden", "a/b", "/a", "../a", "a\0b", &long] {
        let refused = io.create(name, PAGE).await;
        assert_eq!(kind(refused), ErrorKind::InvalidInput, "create {name:?}");
        let refused = io.open(name).await;
        assert_eq!(kind(refused), ErrorKind::InvalidInput, "open {name:?}");
        let refused = io.remove(name).await;
        assert_eq!(kind(refused), ErrorKind::InvalidInput, "remove {name:?}");
    }
    assert_eq!(io.list().await.expect("list"), vec![]);
    let longest = &long[..MAX_NAME_BYTES];
    io.create(longest, PAGE).await.expect("the longest name");
    io.open(longest).await.expect("the longest name");
}

/// A length that is no multiple of 4 KiB is refused; zero is one.
pub async fn bad_length_is_refused(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    for len in [1, PAGE - 1, PAGE + 512, u64::MAX] {
        let refused = io.create("a", len).await;
        assert_eq!(kind(refused), ErrorKind::InvalidInput, "length {len}");
    }
    assert_eq!(io.list().await.expect("list"), vec![]);
    let empty = io.create("empty", 0).await.expect("an empty file");
    let (result, _) = io.read_at(empty, 0, AlignedBuf::zeroed(ALIGN)).await;
    assert_eq!(kind(result), ErrorKind::UnexpectedEof);
}

/// An id is good until it is closed, and only then.
pub async fn closed_file_is_refused(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let closed = io.create("a", 4 * PAGE).await.expect("create");
    io.close(closed).await.expect("close");
    for file in [closed, FileId(u64::MAX)] {
        let (result, buf) = io.write_at(file, 0, pattern(1, ALIGN)).await;
        assert_eq!(kind(result), ErrorKind::InvalidInput);
        assert_same(&buf, &pattern(1, ALIGN), "the buffer comes back");
        let (result, _) = io.read_at(file, 0, AlignedBuf::zeroed(ALIGN)).await;
        assert_eq!(kind(result), ErrorKind::InvalidInput);
        assert_eq!(kind(io.sync(file).await), ErrorKind::InvalidInput);
        assert_eq!(kind(io.punch(file, 0, PAGE).await), ErrorKind::InvalidInput);
        assert_eq!(kind(io.close(file).await), ErrorKind::InvalidInput);
    }
}

/// A file that can't fit is refused at once and leaves no name behind.
pub async fn too_large_is_storage_full(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let total = io.space().await.expect("space").total;
    let pages = total.div_ceil(PAGE) + 1;
    let refused = io.create("huge", pages * PAGE).await;
    assert_eq!(kind(refused), ErrorKind::StorageFull);
    assert_eq!(io.list().await.expect("list"), vec![]);
    assert_eq!(kind(io.open("huge").await), ErrorKind::NotFound);
    io.create("small", PAGE).await.expect("a full drive is not dead");
}

/// Space is told, and free space is a part of it.
pub async fn space_is_sane(make: &dyn Fn() -> Subject) {
    let subject = make();
    let space = subject.io.space().await.expect("space");
    assert!(space.total >= round_up(1) as u64, "{space:?}");
    assert!(space.free <= space.total, "{space:?}");
    assert!(!subject.io.backend().is_empty());
}
