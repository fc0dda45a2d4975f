//! A replica's list of what it withholds. It is committed with the rows that it describes.

use super::Narrowed;
use crate::error::{Error, Result};
use crate::rows::PAGE_BYTES;
use crate::sender::{Link, changed_keys};
use crate::wire::{Call, RowKeys, Subject, Withheld};
use bytes::Bytes;
use lakeport_metadata::control::replicated::tag;
use lakeport_metadata::control::{ControlView, RECOVERY_WINDOW};
use lakeport_proto::control::Lane;
use prost::Message;
use std::collections::BTreeMap;

pub(crate) const WITHHELD_KEY: &[u8] = &[tag::WITHHELD];

impl Narrowed {
    /// The value under [`WITHHELD_KEY`].
    pub(crate) fn report(&self, granted: Option<u64>) -> Option<Bytes> {
        let mut bytes = 0;
        let fitting = self.subjects.iter().take_while(|subject| {
            bytes += subject.encoded_len();
            bytes < PAGE_BYTES
        });
        let subjects: Vec<_> = fitting.cloned().collect();
        let n_unlisted = (self.subjects.len() - subjects.len()) as u64;
        let row = Withheld { granted, subjects, n_unlisted };
        (!self.rows.is_empty()).then(|| row.encode_to_vec().into())
    }
}

fn decode(value: Option<Bytes>) -> Result<Option<Withheld>> {
    value
        .map(Withheld::decode)
        .transpose()
        .map_err(|_| Error::malformed("the list of withheld grants"))
}

impl Link {
    /// Whether both sites have feature level 16.
    pub(crate) async fn is_upgraded(&self, view: &ControlView) -> Result<bool> {
        Ok(view.has_level(RECOVERY_WINDOW)?
            && (self.config.value.location.is_some()
                || self.target.call(0, Call::Ping(())).await?.capabilities >= 1))
    }
}

async fn withheld_by(link: &Link, view: &ControlView) -> Result<Option<Withheld>> {
    if !link.is_upgraded(view).await? {
        return Ok(None);
    }
    let ask = Call::RowValues(RowKeys { keys: vec![WITHHELD_KEY.into()] });
    decode(link.target.call(0, ask).await?.rows.pop().and_then(|row| row.value))
}

pub(crate) async fn is_withholding(link: &Link, view: &ControlView) -> Result<bool> {
    Ok(withheld_by(link, view).await?.is_some())
}

/// Whether a replica that has the revocations of a view has its grants too.
pub(crate) async fn has_grants(link: &Link, view: &ControlView) -> Result<bool> {
    Ok(match withheld_by(link, view).await?.map(|row| row.granted) {
        None => true,
        Some(None) => false,
        Some(Some(position)) => {
            position >= view.counters().log.unwrap_or_default().last
                || changed_keys(view, Lane::Access, position)?.is_some_and(|keys| keys.is_empty())
        }
    })
}

/// A heading, and the remedy.
fn describe(subject: &Subject) -> (&'static str, &'static str) {
    match (u8::try_from(subject.kind).unwrap_or_default(), subject.is_closed) {
        (tag::SETTING, _) => ("Settings that keep a stricter value", "`lakeport admin config set`"),
        (tag::USER, true) => ("Disabled users", "`lakeport admin user update ALIAS/USER --enable`"),
        (tag::USER, false) => (
            "Users whose policies or groups changed",
            "`lakeport admin user update ALIAS/USER --policy POLICY` and `lakeport admin group update`",
        ),
        (tag::GROUP, _) => {
            ("Groups whose policies or state changed", "`lakeport admin group update`")
        }
        (tag::ACCESS_KEY, true) => {
            ("Disabled access keys", "`lakeport admin key update ALIAS/KEY --enable`")
        }
        (tag::ACCESS_KEY, false) => {
            ("Access keys that keep stricter limits", "`lakeport admin key update`")
        }
        (tag::POLICY, _) => {
            ("Policies that permit less", "`lakeport admin policy update` or `delete`")
        }
        (tag::IDENTITY_PROVIDER, _) => (
            "Identity providers that are disabled or admit less",
            "`lakeport admin idp openid update`",
        ),
        (tag::BUCKET_ACCESS, _) => (
            "Buckets that keep a stricter policy or public access block",
            "PutBucketPolicy, PutPublicAccessBlock or their Delete requests",
        ),
        (tag::SCHEMA, true) => (
            "Schemas that no longer follow their namespace or prefix",
            "`lakeport share update ALIAS/SHARE --add`, with their restrictions",
        ),
        (tag::TABLE, true) => (
            "Closed tables and volumes",
            "`lakeport share update ALIAS/SHARE --reattach SCHEMA/NAME`",
        ),
        (tag::SHARE | tag::SCHEMA | tag::TABLE, _) => {
            ("Shares and tables that keep stricter options", "`lakeport share update`")
        }
        (tag::PUBLICATION, _) => {
            ("Tables without their last publication", "`lakeport share publish ALIAS/SHARE`")
        }
        (tag::RECIPIENT, true) => {
            ("Suspended recipients", "`lakeport recipient resume ALIAS/RECIPIENT`")
        }
        (tag::RECIPIENT, false) => {
            ("Recipients with fewer properties or addresses", "`lakeport recipient update`")
        }
        (tag::GRANT, _) => {
            ("Shares that are not granted", "`lakeport recipient grant ALIAS/RECIPIENT SHARE`")
        }
        (tag::TOKEN, _) => (
            "Tokens that count as expired or admit less",
            "`lakeport recipient token create` or `lakeport share token create`",
        ),
        _ => ("Other changes", "the commands that made them"),
    }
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
                .entry(describe(subject))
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

/// The shares with tables that a standby refuses only until it is promoted. A primary of an earlier release sends all
/// changes so.
pub(crate) fn shares_ahead_of_data(view: &ControlView) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for share in view.shares(None, usize::MAX)? {
        let tables = view.tables(share.id, None, usize::MAX)?;
        if tables.iter().any(|table| view.is_ahead_of_data(table.data_revision())) {
            lines.push(format!(
                "The share '{}' was changed after that: check that its tables have no rows that were deleted first.",
                share.name
            ));
        }
    }
    Ok(lines)
}
