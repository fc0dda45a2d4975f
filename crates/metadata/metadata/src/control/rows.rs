//! Reading and writing typed rows.

use super::read_error::ReadError;
use bytes::Bytes;
use lakeport_kv::{Direction, Rows};
use prost::Message;
use std::ops::Bound;
use uuid::Uuid;

pub(crate) fn lookup<M: Message + Default>(
    rows: &dyn Rows,
    what: &'static str,
    key: &[u8],
) -> Result<Option<M>, ReadError> {
    match rows.get(key)? {
        Some(value) => decode(what, key, value).map(Some),
        None => Ok(None),
    }
}

pub(crate) fn decode<M: Message + Default>(
    what: &'static str,
    key: &[u8],
    value: Bytes,
) -> Result<M, ReadError> {
    M::decode(value).map_err(|_| corrupt(what, key))
}

pub(crate) fn exists(rows: &dyn Rows, key: &[u8]) -> Result<bool, ReadError> {
    Ok(rows.get(key)?.is_some())
}

pub(crate) fn lookup_uuid(
    rows: &dyn Rows,
    what: &'static str,
    key: &[u8],
) -> Result<Option<Uuid>, ReadError> {
    match rows.get(key)? {
        Some(value) => match Uuid::from_slice(&value) {
            Ok(id) => Ok(Some(id)),
            Err(_) => Err(corrupt(what, key)),
        },
        None => Ok(None),
    }
}

/// The rows whose keys begin with `prefix`, in key order, at most `max` of them. `after` is the
/// rest of a key behind the prefix: rows up to and including it are left out.
pub(crate) fn scan(
    rows: &dyn Rows,
    prefix: &[u8],
    after: Option<&[u8]>,
    max: usize,
) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
    let mut from = prefix.to_vec();
    from.extend_from_slice(after.unwrap_or_default());
    let from = match after {
        Some(_) => Bound::Excluded(from.as_slice()),
        None => Bound::Included(from.as_slice()),
    };
    let end = prefix_end(prefix);
    let to = match &end {
        Some(end) => Bound::Excluded(end.as_slice()),
        None => Bound::Unbounded,
    };
    let found = rows.scan(from, to, Direction::Forward).take(max);
    Ok(found.collect::<Result<_, _>>()?)
}

/// The rests of the keys that begin with `prefix`, as UUIDs.
pub(crate) fn scan_uuids(
    rows: &dyn Rows,
    what: &'static str,
    prefix: &[u8],
    after: Option<Uuid>,
    max: usize,
) -> Result<Vec<Uuid>, ReadError> {
    let after = after.as_ref().map(|id| id.as_bytes().as_slice());
    let mut ids = Vec::new();
    for (key, _) in scan(rows, prefix, after, max)? {
        let id = Uuid::from_slice(&key[prefix.len()..]).map_err(|_| corrupt(what, &key))?;
        ids.push(id);
    }
    Ok(ids)
}

/// The rest of a key behind its prefix, as text.
pub(crate) fn rest_as_text(
    what: &'static str,
    prefix: &[u8],
    key: &[u8],
) -> Result<String, ReadError> {
    let rest = key.get(prefix.len()..).unwrap_or_default();
    match std::str::from_utf8(rest) {
        Ok(text) => Ok(text.to_owned()),
        Err(_) => Err(corrupt(what, key)),
    }
}

pub(crate) fn corrupt(what: &'static str, key: &[u8]) -> ReadError {
    ReadError::Corrupt { what, key: key.to_vec() }
}

/// The first key behind all keys that begin with `prefix`; `None` when there can be none.
fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&b| b != 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_of_prefixes() {
        assert_eq!(prefix_end(&[1, 2]), Some(vec![1, 3]));
        assert_eq!(prefix_end(&[1, 0xff, 0xff]), Some(vec![2]));
        assert_eq!(prefix_end(&[0xff]), None);
    }
}
