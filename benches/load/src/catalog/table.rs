//! A table as one of its writers knows it, and what it sends to change it.

use serde_json::{Value, json};

/// Ids are as long as those that engines draw. Here they follow from the sequence number.
const ID_BASE: i64 = 4_000_000_000_000_000_000;

#[derive(Default)]
pub(super) struct Table {
    pub(super) name: String,
    /// Names what the client has of it.
    pub(super) tag: String,
    location: String,
    /// The sequence number of its newest snapshot; 0 if it has none.
    pub(super) last: i64,
}

impl Table {
    pub(super) fn new(n: u64) -> Self {
        Self { name: name(n), ..Self::default() }
    }

    /// Takes over what the catalog says. Searched and not parsed: the client is to cost little, and
    /// all of this stands at the beginning.
    ///
    /// # Errors
    /// The answer is no table.
    pub(super) fn refresh(&mut self, answer: &[u8]) -> Result<(), String> {
        let answer = std::str::from_utf8(answer).map_err(|e| e.to_string())?;
        let wanted = |name: &str| field(answer, name).ok_or(format!("a table without {name}"));
        wanted("location")?.clone_into(&mut self.location);
        let last = wanted("last-sequence-number")?;
        self.last = last.parse::<i64>().map_err(|e| format!("{last}: {e}"))?;
        Ok(())
    }

    /// New snapshots on top of the newest one that is known, as engines commit them: refused when the
    /// table has gone on. Of the old ones `kept` stay, all in all.
    pub(super) fn append(&self, n_new: i64, kept: i64, now_ms: u64) -> String {
        let last = self.last + n_new;
        let known = (self.last > 0).then_some(ID_BASE + self.last);
        let mut updates: Vec<Value> =
            (self.last + 1..=last).map(|number| self.snapshot(number, now_ms)).collect();
        updates.push(json!({"action": "set-snapshot-ref", "ref-name": "main", "type": "branch",
            "snapshot-id": ID_BASE + last}));
        let old: Vec<i64> =
            ((self.last - kept).max(0) + 1..=last - kept).map(|number| ID_BASE + number).collect();
        if !old.is_empty() {
            updates.push(json!({"action": "remove-snapshots", "snapshot-ids": old}));
        }
        let requirement =
            json!({"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": known});
        json!({"requirements": [requirement], "updates": updates}).to_string()
    }

    /// The summary is that of PyIceberg for one new file.
    fn snapshot(&self, number: i64, now_ms: u64) -> Value {
        let id = ID_BASE + number;
        let location = &self.location;
        let mut snapshot = json!({
            "snapshot-id": id,
            "sequence-number": number,
            "timestamp-ms": now_ms,
            "manifest-list": format!("{location}/metadata/snap-{id}-0-{id:032x}.avro"),
            "schema-id": 0,
            "summary": {
                "operation": "append", "added-files-size": "1048576", "added-data-files": "1",
                "added-records": "10000", "total-data-files": number.to_string(),
                "total-delete-files": "0", "total-records": (10_000 * number).to_string(),
                "total-files-size": (1_048_576 * number).to_string(),
                "total-position-deletes": "0", "total-equality-deletes": "0",
            },
        });
        if number > 1 {
            snapshot["parent-snapshot-id"] = json!(id - 1);
        }
        json!({"action": "add-snapshot", "snapshot": snapshot})
    }
}

fn name(n: u64) -> String {
    format!("t{n:06}")
}

/// A new table of four columns.
pub(super) fn create(n: u64) -> String {
    let columns = [("id", "long"), ("name", "string"), ("price", "double"), ("at", "timestamptz")];
    let columns = columns.iter().zip(1..);
    let columns: Vec<Value> = columns
        .map(|((name, kind), id)| json!({"id": id, "name": name, "type": kind, "required": false}))
        .collect();
    let schema = json!({"type": "struct", "schema-id": 0, "fields": columns});
    json!({"name": name(n), "schema": schema}).to_string()
}

/// A property with a value that it never had.
pub(super) fn property(client: usize, turn: u64) -> String {
    let set = json!({"bench.last-writer": format!("{client}-{turn}")});
    let update = json!({"action": "set-properties", "updates": set});
    json!({"requirements": [], "updates": [update]}).to_string()
}

/// The first number or text under a name.
fn field<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    let behind = json.split_once(&format!("\"{name}\":"))?.1;
    let behind = behind.strip_prefix('"').unwrap_or(behind);
    behind.split(['"', ',', '}']).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWER: &[u8] =
        br#"{"metadata-location":"s3://w/t/metadata/1.json","metadata":{"format-version":2,
        "location":"s3://w/t","last-sequence-number":7,"last-updated-ms":1}}"#;

    fn actions(body: &str) -> Vec<(String, usize)> {
        let body: Value = serde_json::from_str(body).unwrap();
        let updates = body["updates"].as_array().unwrap().iter();
        let removed = |update: &Value| update["snapshot-ids"].as_array().map_or(0, Vec::len);
        updates.map(|u| (u["action"].as_str().unwrap().to_owned(), removed(u))).collect()
    }

    #[test]
    fn a_table_keeps_its_number_of_snapshots() {
        let mut table = Table::new(3);
        assert_eq!(actions(&table.append(2, 5, 0)).len(), 3);
        table.refresh(ANSWER).unwrap();
        assert_eq!((&*table.location, table.last), ("s3://w/t", 7));
        let body = table.append(1, 5, 0);
        let expected = [("add-snapshot", 0), ("set-snapshot-ref", 0), ("remove-snapshots", 1)];
        assert_eq!(actions(&body), expected.map(|(a, n)| (a.to_owned(), n)));
        // The one that has five younger ones from now on.
        assert!(body.contains(&format!("\"snapshot-ids\":[{}]", ID_BASE + 3)));
        assert!(table.refresh(b"{}").is_err());
    }
}
