//! Relates the recipients in records, which have their names of that time, to those that exist now.

use crate::error::AdminError;
use lakeport_admin_api::ActivityRow;
use lakeport_metadata::control::{ControlView, ReadError, Token, fold_name};
use std::collections::{BTreeSet, HashMap};
use uuid::Uuid;

/// Tokens that are read at once while looking for a description.
const TOKENS_AT_ONCE: usize = 1_000;

/// Who a recipient in records is.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) id: String,
    /// `token:ID` for a token of a share.
    pub(super) name: String,
    pub(super) description: Option<String>,
    pub(super) is_removed: bool,
}

/// The identities of some rows, by the recipient ID in them.
pub(super) struct Identities<'a> {
    view: &'a ControlView,
    known: HashMap<String, Identity>,
}

impl<'a> Identities<'a> {
    pub(super) fn new(view: &'a ControlView) -> Self {
        Self { view, known: HashMap::new() }
    }

    /// Notes what a row says of its recipient. Another row may know a name that this one lacks.
    pub(super) fn learn(
        &mut self,
        id: &str,
        name: &str,
        description: Option<&str>,
    ) -> Result<(), ReadError> {
        if !self.known.contains_key(id) {
            let identity = look_up(self.view, id, name)?;
            self.known.insert(id.to_owned(), identity);
        }
        if let Some(identity) = self.known.get_mut(id).filter(|identity| identity.is_removed) {
            if !name.starts_with("token:") {
                name.clone_into(&mut identity.name);
            }
            identity.description = description.map(str::to_owned).or(identity.description.take());
        }
        Ok(())
    }

    pub(super) fn get(&self, id: &str) -> Option<&Identity> {
        self.known.get(id)
    }
}

/// `id` is a token's if the record was made while control state was unavailable.
fn look_up(view: &ControlView, id: &str, name: &str) -> Result<Identity, ReadError> {
    let mut identity =
        Identity { id: id.to_owned(), name: name.to_owned(), description: None, is_removed: true };
    let Ok(mut id) = id.parse::<Uuid>() else {
        return Ok(identity);
    };
    if let Some(token) = view.token(id)? {
        id = token.recipient;
    } else if let Some(token) = view.removed_token(id.as_bytes())? {
        id = token.recipient;
        identity.name = token.name.unwrap_or(identity.name);
    }
    identity.id = id.to_string();
    let Some(recipient) = view.recipient(id)? else {
        return Ok(identity);
    };
    identity.is_removed = false;
    match recipient.name {
        Some(name) => identity.name = name,
        None => {
            let description = view.tokens_of_recipient(id)?.pop().map(|token| token.description);
            identity.description = description.filter(|text| !text.is_empty());
        }
    }
    Ok(identity)
}

/// Marks the rows of removed recipients, and gives all rows of a share's token its description.
pub(super) fn describe(view: &ControlView, rows: &mut [ActivityRow]) -> Result<(), ReadError> {
    let mut identities = Identities::new(view);
    for row in rows.iter() {
        if let (Some(id), Some(name)) = (&row.recipient_id, &row.recipient) {
            identities.learn(id, name, row.description.as_deref())?;
        }
    }
    for row in rows {
        if let Some(identity) = row.recipient_id.as_deref().and_then(|id| identities.get(id)) {
            row.recipient_removed = identity.is_removed;
            row.description.clone_from(&identity.description);
        }
    }
    Ok(())
}

/// The IDs of the existing recipients and tokens that a filter's text names. Empty if it names none.
pub(super) async fn ids_named(
    view: &ControlView,
    text: &str,
) -> Result<BTreeSet<String>, ReadError> {
    let by_id = text.parse().ok().map(|id| view.recipient(id)).transpose()?.flatten();
    if let Some(recipient) = by_id.or(view.recipient_by_name(text)?) {
        let tokens = view.tokens_of_recipient(recipient.id)?;
        let ids = tokens.iter().map(|token| token.id).chain([recipient.id]);
        return Ok(ids.map(|id| id.to_string()).collect());
    }
    let folded = fold_name(text);
    let start_of_id = text.strip_prefix("token:");
    let is_named = |token: &Token| {
        let id = token.id.to_string();
        id == start_of_id.unwrap_or(text)
            || start_of_id == id.get(..8)
            || (token.share.is_some() && fold_name(&token.description) == folded)
    };
    let mut ids = BTreeSet::new();
    let mut after = None;
    loop {
        let tokens = view.tokens(after, TOKENS_AT_ONCE)?;
        let Some(last) = tokens.last() else {
            return Ok(ids);
        };
        after = Some(last.id);
        for token in tokens.iter().filter(|token| is_named(token)) {
            ids.insert(token.id.to_string());
            ids.extend(token.share.map(|_| token.recipient.to_string()));
        }
        tokio::task::yield_now().await;
    }
}

/// The error for a name that no recipient has, and that no request of the period had.
pub(super) fn unknown(name: &str) -> AdminError {
    AdminError::no_such("NoSuchRecipient", "recipient", name).with_remedy(
        "`lakeport recipient list ALIAS` lists the recipients; for a removed one, widen --since",
    )
}
