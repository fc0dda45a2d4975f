//! Remembers whose the most recently removed tokens were, so that the audit log can name who still presents one.

use super::change::{Change, Stop};
use super::nodes::feature_level;
use crate::control::keys as key;
use crate::control::level::PROTECTION;
use crate::control::limits::REMOVED_TOKENS_MAX;
use crate::control::read_error::ReadError;
use crate::control::rows::corrupt;
use lakeport_kv::Direction;
use lakeport_proto::control::{RecipientRow, RemovedTokenRow, TokenRow};
use std::ops::Bound;

const WHAT: &str = "removed token";

/// Call it while the token's recipient still exists.
pub(super) fn remember(change: &mut Change<'_>, token: &TokenRow) -> Result<(), Stop> {
    if feature_level(change)? < PROTECTION {
        return Ok(());
    }
    let recipient = key::hash(key::RECIPIENT, &token.recipient_id);
    let recipient: Option<RecipientRow> = change.lookup("recipient", &recipient)?;
    let row = RemovedTokenRow {
        token_id: token.token_id.clone(),
        recipient_id: token.recipient_id.clone(),
        recipient_name: recipient.unwrap_or_default().name,
        secret_hash: token.secret_hash.clone(),
    };
    let number = next_number(change)?;
    if let Some(oldest) = number.checked_sub(REMOVED_TOKENS_MAX)
        && let Some(forgotten) = change.lookup::<RemovedTokenRow>(WHAT, &order_key(oldest))?
    {
        for key in keys(&forgotten, oldest) {
            change.delete(&key);
        }
    }
    for key in keys(&row, number) {
        change.put(&key, &row);
    }
    Ok(())
}

fn order_key(number: u64) -> Vec<u8> {
    key::number64(key::REMOVED_TOKEN_ORDER, number)
}

fn keys(row: &RemovedTokenRow, number: u64) -> [Vec<u8>; 3] {
    [
        key::hash(key::REMOVED_TOKEN, &row.token_id),
        key::hash(key::REMOVED_TOKEN, &row.secret_hash),
        order_key(number),
    ]
}

fn next_number(change: &Change<'_>) -> Result<u64, ReadError> {
    let first = order_key(0);
    let last = order_key(u64::MAX);
    let from = Bound::Included(&first[..]);
    let to = Bound::Included(&last[..]);
    let newest = change.rows().scan(from, to, Direction::Reverse).next();
    let Some((key, _)) = newest.transpose()? else {
        return Ok(0);
    };
    let number = <[u8; 8]>::try_from(&key[1..]).map_err(|_| corrupt(WHAT, &key))?;
    Ok(u64::from_be_bytes(number) + 1)
}
