//! Reads the admin changes in the journal of a stopped node, without changing a file.

use super::intents::is_intent;
use super::segment::{Head, Segment, Stream, lines};
use super::state::{self, Cause, State};
use crate::times;
use lakeport_admin_api::{AuditEvent, AuditOutcome, AuditRecord};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

#[derive(Debug, Default)]
pub struct JournalChanges {
    /// Those that took effect or may have, oldest first.
    pub records: Vec<AuditRecord>,
    /// Why some may be missing, and up to which time; `u64::MAX` if that is unknown.
    pub problems: Vec<(String, u64)>,
}

#[derive(Default)]
struct Reader {
    since_ms: u64,
    /// By ID.
    records: BTreeMap<String, AuditRecord>,
    intents: Vec<AuditRecord>,
    /// The latest of each node.
    states: BTreeMap<u64, State>,
    problems: Vec<(String, u64)>,
}

/// Reads the changes from `since_ms` on in the `lakeport` folders of drives, and in `--meta-dir`s. It blocks.
pub fn read_changes(homes: &[PathBuf], since_ms: u64) -> JournalChanges {
    let mut reader = Reader { since_ms, ..Reader::default() };
    for dir in
        homes.iter().flat_map(|home| [home.join(super::FOLDER), home.join(super::mirror::FOLDER)])
    {
        match std::fs::read_dir(&dir).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
            Ok(entries) => {
                for entry in entries {
                    if let Err(error) = reader.file(&dir, &entry.file_name().to_string_lossy()) {
                        reader.unreadable(&entry.path(), &error);
                    }
                }
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => reader.unreadable(&dir, &error),
        }
    }
    reader.finish()
}

impl Reader {
    fn unreadable(&mut self, path: &Path, error: &io::Error) {
        let problem = format!("{} can't be read: {error}", path.display());
        self.problems.push((problem, u64::MAX));
    }

    fn file(&mut self, dir: &Path, name: &str) -> io::Result<()> {
        if name == state::FILE {
            let state: State = serde_json::from_slice(&std::fs::read(dir.join(name))?)?;
            let known = self.states.entry(state.node).or_default();
            if state.serial >= known.serial {
                *known = state;
            }
        } else if is_intent(name) {
            let content = std::fs::read(dir.join(name))?;
            let last = lines(&content).filter_map(|line| self.parse(line)).last();
            self.intents.extend(last);
        } else if let Some(segment) = Segment::open(dir, name)?
            && segment.extent.max_ms >= self.since_ms
        {
            for line in super::segment::admin_lines(&segment.read()?) {
                if let Some(record) = self.parse(line) {
                    self.records.insert(record.id.clone(), record);
                }
            }
        }
        Ok(())
    }

    fn parse(&self, line: &[u8]) -> Option<AuditRecord> {
        Head::of(line).filter(|(_, time_ms)| *time_ms >= self.since_ms)?;
        serde_json::from_slice(line).ok()
    }

    fn finish(mut self) -> JournalChanges {
        for intent in self.intents {
            self.records.entry(intent.id.clone()).or_insert(intent);
        }
        if self.states.is_empty() {
            let problem = "the drives have no audit journal";
            self.problems.push((problem.to_owned(), u64::MAX));
        }
        for (node, state) in &self.states {
            for (stream, what) in [
                (Stream::Changes, "admin changes"),
                (Stream::Requests, "changes of object retention"),
            ] {
                let end_ms = state.expired_ms(stream);
                if end_ms > 0 && end_ms >= self.since_ms {
                    let end = times::print(end_ms);
                    let problem = format!("node {node} has expired its {what} up to {end}");
                    self.problems.push((problem, end_ms));
                }
            }
            for gap in state.gaps.iter().filter(|gap| gap.to_ms >= self.since_ms) {
                let what = match gap.cause {
                    Cause::Dropped | Cause::NoJournal | Cause::Uncounted => "records",
                    Cause::Disabled => "changes of object retention",
                    Cause::Crashed => "its last changes of object retention before a crash",
                };
                // What only the archive has is not on the drives either.
                let from_ms = match gap.cause {
                    Cause::NoJournal => 0,
                    _ => gap.from_ms,
                };
                let from = times::print(from_ms);
                let to = times::print(gap.to_ms);
                let problem = format!("node {node} may lack {what} between {from} and {to}");
                self.problems.push((problem, gap.to_ms));
            }
        }
        let took_effect = |record: &AuditRecord| {
            record.event == AuditEvent::Admin
                && (matches!(record.outcome, AuditOutcome::Success | AuditOutcome::Unknown)
                    || !record.changes.is_empty())
        };
        let mut records: Vec<_> = self.records.into_values().filter(took_effect).collect();
        records.sort_by(|a, b| (&a.time, a.revision).cmp(&(&b.time, b.revision)));
        JournalChanges { records, problems: self.problems }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(time_ms: u64, outcome: AuditOutcome) -> String {
        let record = AuditRecord {
            id: format!("{time_ms:012x}{:016x}", 0),
            time: times::print(time_ms),
            event: AuditEvent::Admin,
            outcome,
            ..AuditRecord::default()
        };
        serde_json::to_string(&record).unwrap() + "\n"
    }

    #[test]
    fn an_intent_counts_unless_its_request_has_a_record() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("audit");
        std::fs::create_dir(&dir).unwrap();
        let done = line(5, AuditOutcome::Success) + &line(20, AuditOutcome::Success);
        for (name, content) in [
            ("changes-1.jsonl", done),
            ("requests-2.jsonl", line(30, AuditOutcome::Failed)),
            ("intent-a.json", line(30, AuditOutcome::Unknown)),
            ("intent-b.json", line(15, AuditOutcome::Unknown)),
        ] {
            std::fs::write(dir.join(name), content).unwrap();
        }
        let found = read_changes(&[home.path().to_owned()], 10);
        let found: Vec<&str> = found.records.iter().map(|r| r.outcome.as_str()).collect();
        assert_eq!(found, ["unknown", "success"]);
        assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 4);
    }
}
