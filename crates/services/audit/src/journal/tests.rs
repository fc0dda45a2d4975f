//! The journal against crashes, lost drives and its limits.

use super::*;
use crate::times;
use std::sync::Arc;
use tempfile::TempDir;

const NOW: u64 = 1_795_132_800_000;
const LIMITS: Limits = Limits { max_bytes: 64 << 10, retention: Duration::from_hours(8) };

struct Node {
    homes: Vec<TempDir>,
}

impl Node {
    fn new() -> Self {
        Self { homes: vec![tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()] }
    }

    /// Dropping the journal is a crash.
    async fn start(&self) -> (Journal, Vec<recovery::Unfinished>) {
        let homes: Vec<PathBuf> = self.homes.iter().map(|home| home.path().to_owned()).collect();
        let journal = Journal::new(Arc::new(move || homes.clone()), &[]);
        let unfinished = journal.open(1, false, NOW).await;
        (journal, unfinished)
    }
}

fn line(number: u64) -> String {
    // Compresses badly, so that few lines fill the journal.
    let noise = (1..=8)
        .map(|i| format!("{:x}", (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_pow(i)));
    format!(
        "{{\"id\":\"{number}\",\"time\":\"{}\",\"x\":\"{}\"}}\n",
        times::print(NOW + number),
        noise.collect::<String>()
    )
}

/// Admin changes, because they are written however full the machine's drive is.
async fn append(journal: &Journal, numbers: std::ops::Range<u64>) {
    for number in numbers {
        let appended =
            journal.append(Stream::Changes, line(number).into(), Extent::one(NOW + number), NOW);
        appended.await.unwrap();
        journal.rotate(LIMITS, NOW);
    }
}

/// Delivers everything to the webhook, a few records at a time.
async fn deliver(journal: &Journal) -> Vec<u64> {
    let mut ids = Vec::new();
    while journal.pending(Sink::Webhook) > 0 {
        let batch = journal.read_after(journal.cursor(Sink::Webhook), 700).await.unwrap();
        ids.extend(
            lines(&batch.lines).map(|line| Head::of(line).unwrap().0.id.parse::<u64>().unwrap()),
        );
        journal.advance(Sink::Webhook, batch.next, batch.n_lost);
    }
    ids
}

#[tokio::test]
async fn a_cursor_survives_a_crash_that_tears_a_line() {
    let node = Node::new();
    let (journal, _) = node.start().await;
    append(&journal, 0..12).await;
    assert_eq!(deliver(&journal).await, Vec::from_iter(0..12));
    journal.trim(LIMITS, &[Sink::Webhook], NOW, |_| true).await;
    journal.save().await;
    append(&journal, 12..15).await;
    let last = journal.segments(|_| true).pop().unwrap();
    let mut content = std::fs::read(last.plain_path()).unwrap();
    content.extend_from_slice(&line(99).as_bytes()[..30]);
    std::fs::write(last.plain_path(), content).unwrap();

    let (journal, _) = node.start().await;
    append(&journal, 15..17).await;
    assert_eq!(deliver(&journal).await, Vec::from_iter(12..17));
    assert_eq!(journal.state().gaps[0].cause, Cause::Crashed);
    journal.close().await;
    assert_eq!(node.start().await.0.state().gaps.len(), 1);
}

#[tokio::test]
async fn every_record_is_delivered_or_counted() {
    let node = Node::new();
    let (journal, _) = node.start().await;
    append(&journal, 0..200).await;
    journal.trim(LIMITS, &[Sink::Webhook], NOW, |_| true).await;
    assert!(journal.totals().1 <= Stream::Changes.budget(LIMITS.max_bytes));
    let dropped = journal.state().dropped[&Sink::Webhook];
    assert!(dropped > 0);
    assert_eq!(deliver(&journal).await, Vec::from_iter(dropped..200));
    assert_eq!(journal.state().expired_ms(Stream::Changes), NOW + dropped - 1);

    let later = NOW + 9 * 3_600_000;
    journal.rotate(LIMITS, later);
    journal.trim(LIMITS, &[Sink::Webhook], later, |_| true).await;
    assert_eq!(journal.totals(), (Extent::default(), 0));
    assert_eq!(journal.state().dropped[&Sink::Webhook], dropped);
}

#[tokio::test]
async fn records_dated_by_a_clock_that_was_behind_stay_as_long_as_earlier_ones() {
    let node = Node::new();
    let hour = 3_600_000;
    let (journal, _) = node.start().await;
    append(&journal, 0..1).await;
    journal.close().await;
    let (journal, _) = node.start().await;
    let past = Extent::one(NOW - 1_000 * hour);
    let appended = journal.append(Stream::Changes, line(1).into(), past, NOW);
    appended.await.unwrap();
    journal.rotate(LIMITS, NOW + 9 * hour);
    journal.trim(LIMITS, &[], NOW + hour, |_| true).await;
    assert_eq!(journal.totals().0.n_records, 2);
    journal.trim(LIMITS, &[], NOW + 9 * hour, |_| true).await;
    assert_eq!(journal.totals().0.n_records, 0);
}

#[tokio::test]
async fn records_go_to_another_drive_when_one_is_lost() {
    let node = Node::new();
    let (journal, _) = node.start().await;
    append(&journal, 0..3).await;
    let home = journal.segments(|_| true)[0].dir.parent().unwrap().to_owned();
    std::fs::remove_dir_all(&home).unwrap();
    append(&journal, 3..5).await;
    assert!(!home.exists());
    assert_eq!(deliver(&journal).await, [3, 4]);
    assert_eq!(journal.state().dropped[&Sink::Webhook], 3);
}

#[tokio::test]
async fn records_that_are_not_archived_expire_only_for_space() {
    let node = Node::new();
    let (journal, _) = node.start().await;
    append(&journal, 0..3).await;
    let later = NOW + 100 * millis(LIMITS.retention);
    journal.rotate(LIMITS, later);
    journal.trim(LIMITS, &[], later, |_| false).await;
    assert_eq!(journal.totals().0.n_records, 3);
    assert!(journal.state().usage_gaps().is_empty());
    journal.trim(Limits { max_bytes: 0, ..LIMITS }, &[], later, |_| false).await;
    assert_eq!(journal.totals().0.n_records, 0);
    let causes: Vec<Cause> = journal.state().usage_gaps().iter().map(|gap| gap.cause).collect();
    assert_eq!(causes, [Cause::Uncounted]);
}

#[tokio::test]
async fn a_gap_expires_only_after_the_ledger_has_it() {
    let node = Node::new();
    let (journal, _) = node.start().await;
    let gap = Gap::new(Cause::Disabled, NOW, NOW + 1);
    journal.add_gap(gap);
    let later = NOW + 100 * millis(LIMITS.retention);
    journal.expire_gaps(LIMITS, NOW, &[gap]);
    journal.expire_gaps(LIMITS, later, &[]);
    assert_eq!(journal.state().gaps, [gap]);
    journal.expire_gaps(LIMITS, later, &[gap]);
    assert!(journal.state().gaps.is_empty());
}

#[tokio::test]
async fn only_an_intent_without_a_record_is_unfinished() {
    let node = Node::new();
    let (journal, _) = node.start().await;
    let recorded = journal.write_intent("0", line(0).into()).await.unwrap();
    append(&journal, 0..1).await;
    journal.write_intent("1", line(1).replace("\"x\"", "\"y\"").into()).await.unwrap();
    journal.write_intent("1", line(1).into()).await.unwrap();
    let (_, unfinished) = node.start().await;
    let found: Vec<&[u8]> = unfinished.iter().map(|change| &change.line[..]).collect();
    assert_eq!(found, [line(1).as_bytes()]);
    assert!(!recorded.exists());
}

#[tokio::test]
async fn a_hung_drive_is_passed_over() {
    let node = Node::new();
    let (journal, _) = node.start().await;
    let hung = journal.dirs().remove(0);
    let (release, released) = std::sync::mpsc::channel::<()>();
    tokio::time::pause();
    let stuck = journal.drives.run(&hung, move || released.recv().map_err(io::Error::other));
    let (stuck, ()) = tokio::join!(stuck, tokio::time::advance(2 * drives::HANG));
    tokio::time::resume();
    assert_eq!(stuck.unwrap_err().kind(), ErrorKind::TimedOut);
    append(&journal, 0..1).await;
    assert_ne!(journal.segments(|_| true)[0].dir, hung);
    drop(release);
}

/// Version 1 of the format is read for ever.
#[tokio::test]
async fn the_golden_journal_is_read() {
    let node = Node::new();
    let dir = node.homes[0].path().join("audit");
    std::fs::create_dir(&dir).unwrap();
    for entry in std::fs::read_dir("tests/data/v1").unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), dir.join(entry.file_name())).unwrap();
    }
    let (journal, unfinished) = node.start().await;
    assert_eq!((journal.totals().0.n_records, unfinished.len()), (3, 1));
    assert_eq!(journal.state().dropped[&Sink::Local], 4);
    let batch = journal.read_after(journal.cursor(Sink::Webhook), 1 << 20).await.unwrap();
    let parse = |line| serde_json::from_slice::<lakeport_admin_api::AuditRecord>(line).unwrap();
    let events: Vec<String> =
        lines(&batch.lines).map(|line| parse(line).event.to_string()).collect();
    assert_eq!(events, ["admin", "read"]);
}
