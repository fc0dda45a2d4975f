//! A replica's list of what it withholds. It is committed with the rows that it describes.

use crate::error::{Error, Result};
use crate::rows::PAGE_BYTES;
use crate::sender::{Link, changed_keys};
use crate::wire::{Call, RowKeys, Subject, Withheld};
use bytes::Bytes;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::replicated::tag;
use lakeport_proto::control::Lane;
use lakeport_sharing_policy::access::intersect::{Narrowed, describe};
use prost::Message;
use std::collections::BTreeMap;

pub(crate) const WITHHELD_KEY: &[u8] = &[tag::WITHHELD];

/// The value under [`WITHHELD_KEY`].
pub(crate) fn report(held: &Narrowed, granted: Option<u64>) -> Option<Bytes> {
    let mut bytes = 0;
    let fitting = held
        .subjects
        .iter()
        .map(|one| Subject {
            kind: one.kind.into(),
            name: one.name.clone(),
            is_closed: one.is_closed,
        })
        .take_while(|subject| {
            bytes += subject.encoded_len();
            bytes < PAGE_BYTES
        });
    let subjects: Vec<_> = fitting.collect();
    let n_unlisted = (held.subjects.len() - subjects.len()) as u64;
    let row = Withheld { granted, subjects, n_unlisted };
    (!held.rows.is_empty()).then(|| row.encode_to_vec().into())
}

fn decode(value: Option<Bytes>) -> Result<Option<Withheld>> {
    value
        .map(Withheld::decode)
        .transpose()
        .map_err(|_| Error::malformed("the list of withheld grants"))
}

async fn withheld_by(link: &Link) -> Result<Option<Withheld>> {
    let ask = Call::RowValues(RowKeys { keys: vec![WITHHELD_KEY.into()] });
    decode(link.target.call(0, ask).await?.rows.pop().and_then(|row| row.value))
}

pub(crate) async fn is_withholding(link: &Link) -> Result<bool> {
    Ok(withheld_by(link).await?.is_some())
}

/// Whether a replica that has the revocations of a view has its grants too.
pub(crate) async fn has_grants(link: &Link, view: &ControlView) -> Result<bool> {
    Ok(match withheld_by(link).await?.map(|row| row.granted) {
        None => true,
        Some(None) => false,
        Some(Some(position)) => {
            position >= view.counters().log.unwrap_or_default().last
                || changed_keys(view, Lane::Access, position)?.is_some_and(|keys| keys.is_empty())
        }
    })
}

/// What this store withholds as a replica, or withheld when it was promoted.
pub(crate) fn warnings(view: &ControlView) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    if let Some(withheld) = decode(view.raw_row(WITHHELD_KEY)?)? {
        lines.push(
            "Some grants are newer than the replicated data, and were not applied. After a promotion or rebuild, check \
             that the data has nothing that its owner deleted first, and then repeat them."
                .to_owned(),
        );
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for subject in &withheld.subjects {
            groups
                .entry(describe(u8::try_from(subject.kind).unwrap_or_default(), subject.is_closed))
                .or_default()
                .push(format!("'{}'", subject.name.escape_debug()));
        }
        for ((heading, remedy), names) in groups {
            lines.push(format!("{heading}: {}. Use {remedy}.", names.join(", ")));
        }
        if withheld.n_unlisted > 0 {
            lines.push(format!("{} more are not listed.", withheld.n_unlisted));
        }
    }
    Ok(lines)
}

/// The shares with tables that a standby refuses only until it is promoted.
pub(crate) fn shares_ahead_of_data(view: &ControlView) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for share in view.shares(None, usize::MAX)? {
        let tables = view.tables(share.id, None, usize::MAX)?;
        if tables.iter().any(|table| view.is_ahead_of_data(table.data_revision())) {
            lines.push(format!(
                "The share '{}' was changed after the last data arrived, so it can show rows that were deleted before that change.",
                share.name
            ));
        }
    }
    Ok(lines)
}
