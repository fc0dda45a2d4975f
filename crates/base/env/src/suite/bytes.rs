//! Bytes of one file: what reads, writes and punches promise.

use super::pattern::{assert_same, mix, pattern};
use super::{Subject, kind, read, write};
use crate::{ALIGN, AlignedBuf};
use std::io::ErrorKind;
use tokio::task::JoinSet;

const PAGE: u64 = ALIGN as u64;

/// Space that was never written reads as zeroes.
pub async fn new_file_reads_as_zeroes(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let file = io.create("a", 256 * PAGE).await.expect("create");
    let all = read(io, file, 0, 256 * ALIGN).await;
    assert_same(&all, &vec![0; 256 * ALIGN], "a new file");
    write(io, file, 7 * PAGE, pattern(1, ALIGN)).await;
    let around = read(io, file, 6 * PAGE, 3 * ALIGN).await;
    assert_same(&around[..ALIGN], &[0; ALIGN], "the page before");
    assert_same(&around[2 * ALIGN..], &[0; ALIGN], "the page behind");
}

/// Ranges of many sizes, written in parallel and out of order, each read back as written; and
/// again after every other one was overwritten.
pub async fn reads_what_was_written(make: &dyn Fn() -> Subject) {
    const N_RANGES: u64 = 200;
    let subject = make();
    let io = &subject.io;
    // Range i starts where the ones before it end, and is 1 to 16 pages long, now and then 1 MiB.
    let mut ranges = Vec::new();
    let mut end = 0;
    for i in 0..N_RANGES {
        let pages = if i % 50 == 17 { 256 } else { 1 + mix(i) % 16 };
        ranges.push((i, end, usize::try_from(pages).expect("small") * ALIGN));
        end += pages * PAGE;
    }
    ranges.sort_by_key(|&(i, ..)| mix(i));
    let file = io.create("a", end).await.expect("create");

    for generation in [1000, 2000] {
        let mut writes = JoinSet::new();
        for &(i, offset, len) in &ranges {
            if generation == 1000 || i % 2 == 0 {
                writes.spawn(io.write_at(file, offset, pattern(generation + i, len)));
            }
        }
        for (result, _) in writes.join_all().await {
            result.expect("write");
        }
        io.sync(file).await.expect("sync");

        let mut reads = JoinSet::new();
        for &(i, offset, len) in &ranges {
            let written = if i % 2 == 0 { generation } else { 1000 } + i;
            let read = io.read_at(file, offset, AlignedBuf::zeroed(len));
            reads.spawn(async move { (i, written, len, read.await) });
        }
        for (i, written, len, (result, buf)) in reads.join_all().await {
            result.expect("read");
            assert_same(&buf, &pattern(written, len), &format!("range {i}"));
        }
    }
}

/// What one handle writes the other reads, and closing one leaves the other open.
pub async fn two_handles_see_one_file(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let one = io.create("a", 4 * PAGE).await.expect("create");
    let (two, _) = io.open("a").await.expect("open");
    assert_ne!(one, two);
    write(io, one, PAGE, pattern(1, ALIGN)).await;
    assert_same(&read(io, two, PAGE, ALIGN).await, &pattern(1, ALIGN), "two");
    io.close(one).await.expect("close");
    write(io, two, PAGE, pattern(2, ALIGN)).await;
    io.sync(two).await.expect("sync");
    assert_same(&read(io, two, PAGE, ALIGN).await, &pattern(2, ALIGN), "two");
}

/// The whole capacity travels, whatever the length; length and bytes come back unchanged.
pub async fn buffer_comes_back_as_it_was(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let file = io.create("a", 4 * PAGE).await.expect("create");
    let mut buf = pattern(3, 2 * ALIGN);
    buf.set_len(100);
    let (result, mut buf) = io.write_at(file, 0, buf).await;
    result.expect("write");
    assert_eq!((buf.len(), buf.capacity()), (100, 2 * ALIGN));
    assert_same(buf.whole(), &pattern(3, 2 * ALIGN), "after the write");

    buf.whole_mut().fill(0xee);
    buf.set_len(5);
    let (result, buf) = io.read_at(file, 0, buf).await;
    result.expect("read");
    assert_eq!((buf.len(), buf.capacity()), (5, 2 * ALIGN));
    assert_same(buf.whole(), &pattern(3, 2 * ALIGN), "after the read");
}

/// Nothing to do is done.
pub async fn empty_transfer_is_a_success(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let file = io.create("a", PAGE).await.expect("create");
    for offset in [0, PAGE] {
        let (result, buf) = io.write_at(file, offset, AlignedBuf::zeroed(0)).await;
        result.expect("an empty write");
        io.read_at(file, offset, buf).await.0.expect("an empty read");
    }
}

/// A read that doesn't end within the file fails as a whole.
pub async fn read_past_end_is_unexpected_eof(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let file = io.create("a", 4 * PAGE).await.expect("create");
    let far = 1 << 50;
    for (offset, pages) in [(4 * PAGE, 1), (3 * PAGE, 2), (0, 5), (far, 1), (0, 256)] {
        let (result, buf) = io.read_at(file, offset, AlignedBuf::zeroed(pages * ALIGN)).await;
        assert_eq!(kind(result), ErrorKind::UnexpectedEof, "{pages} pages at {offset}");
        assert_eq!(buf.capacity(), pages * ALIGN, "the buffer comes back");
    }
    read(io, file, 3 * PAGE, ALIGN).await;
}

/// A write that doesn't end within the file writes nothing, and the file keeps its length.
pub async fn write_past_end_is_refused(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let file = io.create("a", 4 * PAGE).await.expect("create");
    let last = u64::MAX - (PAGE - 1);
    for (offset, pages) in [(4 * PAGE, 1), (3 * PAGE, 2), (1 << 50, 1), (last, 2)] {
        let (result, buf) = io.write_at(file, offset, pattern(1, pages * ALIGN)).await;
        assert_eq!(kind(result), ErrorKind::InvalidInput, "{pages} pages at {offset}");
        assert_same(&buf, &pattern(1, pages * ALIGN), "the buffer comes back");
    }
    let all = read(io, file, 0, 4 * ALIGN).await;
    assert_same(&all, &[0; 4 * ALIGN], "the file");
    let listed = io.list().await.expect("list");
    assert_eq!(listed, vec![("a".to_owned(), 4 * PAGE)]);
}

/// Offsets between pages are refused, by reads, writes and punches.
pub async fn unaligned_is_refused(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let file = io.create("a", 4 * PAGE).await.expect("create");
    for offset in [1, 512, PAGE - 1, PAGE + 2048] {
        let (result, _) = io.write_at(file, offset, pattern(1, ALIGN)).await;
        assert_eq!(kind(result), ErrorKind::InvalidInput, "write at {offset}");
        let (result, _) = io.read_at(file, offset, AlignedBuf::zeroed(ALIGN)).await;
        assert_eq!(kind(result), ErrorKind::InvalidInput, "read at {offset}");
        let refused = io.punch(file, offset, PAGE).await;
        assert_eq!(kind(refused), ErrorKind::InvalidInput, "punch at {offset}");
        let refused = io.punch(file, 0, offset).await;
        assert_eq!(kind(refused), ErrorKind::InvalidInput, "punch of {offset}");
    }
    let all = read(io, file, 0, 4 * ALIGN).await;
    assert_same(&all, &[0; 4 * ALIGN], "the file");
}

/// A punched range reads as zeroes, its neighbours stay, and it can be written again. Where
/// punching is `Unsupported` all bytes stay.
pub async fn punched_range_reads_as_zeroes(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let file = io.create("a", 64 * PAGE).await.expect("create");
    let written = pattern(1, 64 * ALIGN);
    write(io, file, 0, pattern(1, 64 * ALIGN)).await;
    io.sync(file).await.expect("sync");

    let mut expected = written.to_vec();
    match io.punch(file, 8 * PAGE, 16 * PAGE).await {
        Ok(()) => expected[8 * ALIGN..24 * ALIGN].fill(0),
        Err(error) => assert_eq!(error.kind(), ErrorKind::Unsupported),
    }
    let all = read(io, file, 0, 64 * ALIGN).await;
    assert_same(&all, &expected, "after the punch");

    write(io, file, 10 * PAGE, pattern(2, ALIGN)).await;
    expected[10 * ALIGN..11 * ALIGN].copy_from_slice(&pattern(2, ALIGN));
    io.sync(file).await.expect("sync");
    let all = read(io, file, 0, 64 * ALIGN).await;
    assert_same(&all, &expected, "after a write into the hole");

    let past_end = io.punch(file, 63 * PAGE, 2 * PAGE).await;
    assert_eq!(kind(past_end), ErrorKind::InvalidInput);
    let listed = io.list().await.expect("list");
    assert_eq!(listed, vec![("a".to_owned(), 64 * PAGE)]);
}
