//! An event on its way to a webhook, and the rows that are stored about it.

use crate::error::{Error, Result};
use crate::wire::{Event, Skip};
use lakeport_admin_api::EventFormat;
use lakeport_change_log::s3_event;
use lakeport_metadata::index::commit_of_file;
use lakeport_proto::control::ControlEvent;
use lakeport_proto::index::{Change, QueueRow};
use prost::Message;
use serde_json::{Value, json};

/// The queue of events that the cursor has passed and that still wait: an [`Event`] by its id.
pub(super) const HELD: u32 = 1;
/// A `Failure` by its subject.
pub(super) const FAILING: u32 = 2;
/// A [`Skip`] by its subject.
pub(super) const SKIPS: u32 = 3;
/// The events that were set aside: a `Failure` by the time of the skip and the event's id.
pub(super) const SKIPPED: u32 = 4;

impl Skip {
    pub(super) fn covers(&self, event: &Event) -> bool {
        event.id() == self.event_id || (self.is_all && event.stamp_ms <= self.at_ms)
    }
}

pub(super) fn decode<M: Message + Default>(row: &QueueRow) -> Result<M> {
    M::decode(row.value.clone()).map_err(|_| Error::malformed("a stored event"))
}

impl Event {
    /// The events of the rules for this webhook.
    pub(super) fn of_rules(mut change: Change, target: &str, bucket_owner: &str) -> Vec<Self> {
        let rules =
            std::mem::take(&mut change.rules).into_iter().filter(|rule| rule.target == target);
        let events = rules.zip(0..).map(|(rule, index)| Self {
            subject: format!("{}/{}", change.bucket, change.key),
            sequencer: change.order,
            index,
            stamp_ms: change.stamp_ms,
            change: Some(Box::new(Change { rules: vec![rule], ..change.clone() })),
            bucket_owner: bucket_owner.to_owned(),
            other: None,
        });
        events.collect()
    }

    /// `None` unless the change is a commit of a Delta table.
    pub(super) fn of_commit(change: &Change) -> Option<Self> {
        let (table, version) =
            commit_of_file(&change.key).filter(|_| change.kind().is_creation())?;
        let location = format!("s3://{}/{}", change.bucket, table.trim_end_matches('/'));
        let fields = [
            ("format", "delta".to_owned()),
            ("location", location.clone()),
            ("version", version.to_string()),
        ];
        let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Some(Self {
            subject: location,
            sequencer: change.order,
            index: version,
            stamp_ms: change.stamp_ms,
            other: Some(ControlEvent { name: "Table:Committed".to_owned(), fields }),
            ..Self::default()
        })
    }

    /// Sorts by subject, which has no NUL, and then in the order of delivery.
    pub(super) fn id(&self) -> Vec<u8> {
        [self.subject.as_bytes(), &[0], &self.sequencer.to_be_bytes(), &self.index.to_be_bytes()]
            .concat()
    }

    pub(super) fn name(&self) -> String {
        match (&self.change, &self.other) {
            (Some(change), _) => s3_event::name_of(change.kind()).to_owned(),
            (None, Some(other)) => format!("lakeport:{}", other.name),
            (None, None) => String::new(),
        }
    }

    /// `EventName` and `Key` are what receivers that were written for MinIO read.
    pub(super) fn body(&self, format: EventFormat, region: &str) -> Value {
        let mut name = Value::from(self.name());
        let record = if let Some(change) = &self.change {
            let rule_id = change.rules.first().map_or("", |rule| rule.id.as_str());
            let context = s3_event::Context { rule_id, region, bucket_owner: &self.bucket_owner };
            let mut record = s3_event::record(change, context);
            if format == EventFormat::Minio {
                s3_event::to_minio(&mut record, change);
                name = record["eventName"].clone();
            }
            record
        } else {
            let other = self.other.clone().unwrap_or_default();
            let noun = if other.name.starts_with("Share:") { "share" } else { "table" };
            json!({
                "eventVersion": "1.0",
                "eventSource": "lakeport",
                "eventTime": s3_event::print_time(self.stamp_ms),
                "eventName": other.name,
                "sequencer": format!("{:016X}", self.sequencer),
                noun: other.fields,
            })
        };
        json!({ "EventName": name, "Key": self.subject, "Records": [record] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Failure;

    #[test]
    fn stored_rows_keep_their_meaning() {
        let golden = include_str!("../../tests/data/v1/webhook-queues.txt");
        let rows: Vec<_> = golden.lines().map(|line| hex::decode(line).unwrap()).collect();
        let failure = Failure::decode(&rows[0][..]).unwrap();
        let skip = Skip::decode(&rows[1][..]).unwrap();
        assert_eq!(rows, [failure.encode_to_vec(), skip.encode_to_vec()]);
        assert_eq!(skip, Skip { event_id: failure.event.id().into(), at_ms: 9, is_all: true });
        let record = &failure.event.body(EventFormat::S3, "")["Records"][0];
        assert_eq!(record["requestParameters"]["sourceIPAddress"], "10.0.0.1");
        assert_eq!(record["s3"]["bucket"]["ownerIdentity"]["principalId"], "alice");
        assert_eq!(record["s3"]["object"]["userMetadata"]["X-Amz-Meta-A"], "1");
    }
}
