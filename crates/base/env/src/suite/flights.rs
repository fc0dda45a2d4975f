//! Many operations at once, and futures that nobody waits for.

use super::pattern::{assert_same, mix, pattern};
use super::{Subject, kind, read, write};
use crate::{ALIGN, AlignedBuf, FileId, IoFuture};
use std::future::poll_fn;
use std::io::ErrorKind;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use tokio::task::JoinSet;

const PAGE: u64 = ALIGN as u64;

/// Hundreds of tasks, each the only one to touch its range, write, sync and read in an order of
/// their own; far more than a drive takes at once.
pub async fn many_operations_at_once(make: &dyn Fn() -> Subject) {
    const N_FILES: u64 = 4;
    const N_TASKS: u64 = 400;
    const N_STEPS: u64 = 12;
    const RANGE: u64 = 4 * PAGE;
    let subject = make();
    let mut files = Vec::new();
    for i in 0..N_FILES {
        let len = N_TASKS / N_FILES * RANGE;
        let file = subject.io.create(&format!("f{i}"), len).await;
        files.push(file.expect("create"));
    }
    let mut tasks = JoinSet::new();
    for task in 0..N_TASKS {
        let io = Arc::clone(&subject.io);
        let file = files[usize::try_from(task % N_FILES).expect("small")];
        tasks.spawn(async move {
            let offset = task / N_FILES * RANGE;
            let mut expected = AlignedBuf::zeroed(4 * ALIGN);
            for step in 0..N_STEPS {
                match mix(task * N_STEPS + step) % 8 {
                    0..=3 => {
                        expected = pattern(task * 1000 + step, 4 * ALIGN);
                        write(&io, file, offset, pattern(task * 1000 + step, 4 * ALIGN)).await;
                    }
                    4 => io.sync(file).await.expect("sync"),
                    _ => {
                        let found = read(&io, file, offset, 4 * ALIGN).await;
                        assert_same(&found, &expected, &format!("task {task}, step {step}"));
                    }
                }
            }
            let found = read(&io, file, offset, 4 * ALIGN).await;
            assert_same(&found, &expected, &format!("task {task} at the end"));
        });
    }
    tasks.join_all().await;
}

/// Syncs that overlap all get an answer.
pub async fn many_syncs_at_once(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let file = io.create("a", 64 * PAGE).await.expect("create");
    let mut tasks = JoinSet::new();
    for page in 0..64 {
        let io = Arc::clone(io);
        tasks.spawn(async move {
            write(&io, file, page * PAGE, pattern(page, ALIGN)).await;
            io.sync(file).await.expect("sync");
        });
    }
    tasks.join_all().await;
    for page in 0..64 {
        let found = read(io, file, page * PAGE, ALIGN).await;
        assert_same(&found, &pattern(page, ALIGN), "a synced page");
    }
}

/// Operations called before a close finish, and the close after them.
pub async fn close_waits_for_operations(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    let file = io.create("a", 512 * PAGE).await.expect("create");
    let mut writes = JoinSet::new();
    for i in 0..256 {
        writes.spawn(io.write_at(file, i * 2 * PAGE, pattern(i, 2 * ALIGN)));
    }
    let closing = io.close(file);
    let late = io.read_at(file, 0, AlignedBuf::zeroed(ALIGN));
    for (result, _) in writes.join_all().await {
        result.expect("a write called before the close");
    }
    closing.await.expect("close");
    assert_eq!(kind(late.await.0), ErrorKind::InvalidInput);
    let (file, _) = io.open("a").await.expect("open");
    for i in 0..256 {
        let found = read(io, file, i * 2 * PAGE, 2 * ALIGN).await;
        assert_same(&found, &pattern(i, 2 * ALIGN), "a write before the close");
    }
}

/// A started write whose future is dropped happens all the same.
pub async fn dropped_writes_still_happen(make: &dyn Fn() -> Subject) {
    const N_WRITES: u64 = 16;
    let subject = make();
    let io = &subject.io;
    for round in 0..8 {
        let name = format!("f{round}");
        let file = io.create(&name, N_WRITES * 16 * PAGE).await.expect("create");
        for i in 0..N_WRITES {
            let seed = round * N_WRITES + i;
            start(&mut io.write_at(file, i * 16 * PAGE, pattern(seed, 16 * ALIGN))).await;
        }
        io.close(file).await.expect("close waits for them");
        let (file, _) = io.open(&name).await.expect("open");
        for i in 0..N_WRITES {
            let found = read(io, file, i * 16 * PAGE, 16 * ALIGN).await;
            let expected = pattern(round * N_WRITES + i, 16 * ALIGN);
            assert_same(&found, &expected, "a write that nobody waited for");
        }
    }
}

/// A started read whose future is dropped writes to memory that is still its own: buffers taken
/// from the allocator meanwhile, most likely where a freed one would have been, stay as they are.
pub async fn dropped_reads_keep_their_memory(make: &dyn Fn() -> Subject) {
    const N_READS: u64 = 16;
    let subject = make();
    let io = &subject.io;
    let file = io.create("a", N_READS * 16 * PAGE).await.expect("create");
    for i in 0..N_READS {
        write(io, file, i * 16 * PAGE, pattern(i, 16 * ALIGN)).await;
    }
    for _ in 0..16 {
        let (again, _) = io.open("a").await.expect("open");
        for i in 0..N_READS {
            start(&mut io.read_at(again, i * 16 * PAGE, AlignedBuf::zeroed(16 * ALIGN))).await;
        }
        let fresh: Vec<_> = (0..N_READS).map(|_| AlignedBuf::zeroed(16 * ALIGN)).collect();
        io.close(again).await.expect("close waits for them");
        for buf in fresh {
            assert_same(&buf, &[0; 16 * ALIGN], "memory of another owner");
        }
    }
}

/// A create that is dropped makes the file or does not; it can be opened and removed, or created.
pub async fn dropped_open_leaves_nothing_behind(make: &dyn Fn() -> Subject) {
    let subject = make();
    let io = &subject.io;
    for i in 0..32 {
        let name = format!("f{i}");
        start(&mut io.create(&name, PAGE)).await;
        start(&mut io.open(&name)).await;
    }
    for i in 0..32 {
        let name = format!("f{i}");
        let file: FileId = match io.create(&name, PAGE).await {
            Ok(file) => file,
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::AlreadyExists);
                io.open(&name).await.expect("open").0
            }
        };
        write(io, file, 0, pattern(i, ALIGN)).await;
        io.close(file).await.expect("close");
        io.remove(&name).await.expect("remove");
    }
    assert_eq!(io.list().await.expect("list"), vec![]);
}

/// Polls once, so that lazy and eager implementations alike have started.
async fn start<T>(future: &mut IoFuture<T>) {
    poll_fn(|cx| {
        // Whether it is ready makes no difference: the future is dropped next.
        let _ = Pin::new(&mut *future).poll(cx);
        Poll::Ready(())
    })
    .await;
}
