//! Recipients, with their properties, grants and tokens.

use super::Result;
use super::{Merge, Side, common, common_limit, covers, earlier, id_in, key_of};
use lakeport_iam::Network;
use lakeport_metadata::control::replicated::tag;
use lakeport_proto::control::{GrantRow, RecipientRow, ShareRow, TableRow, TokenRow};

/// The expiry time of a token that waits for data.
const EXPIRED_MS: u64 = 1;
/// Marks the epoch of properties that the primary never had, so that no URL of another epoch holds.
const OWN_EPOCH: u32 = 1 << 30;

fn covers_range(wide: &str, narrow: &str) -> bool {
    let bits =
        |range: &str| range.split_once('/').and_then(|(_, n)| n.parse().ok()).unwrap_or(u8::MAX);
    let first = narrow.split('/').next().and_then(|address| address.parse().ok());
    wide == narrow
        || bits(wide) <= bits(narrow)
            && wide.contains(':') == narrow.contains(':')
            && Network::parse(wide).zip(first).is_some_and(|(wide, first)| wide.contains(first))
}

/// Whether SQL has one of these words, be it in a string.
fn has_word(sql: &str, words: &[&str]) -> bool {
    let mut all = sql.split(|c: char| !c.is_ascii_alphabetic() && c != '_');
    all.any(|one| words.iter().any(|word| one.eq_ignore_ascii_case(word)))
}

/// Whether fewer values of a property may let more rows pass.
fn may_negate(filter: &str) -> bool {
    has_word(filter, &["current_recipient"])
        && (has_word(filter, &["not", "false", "distinct"])
            || filter.contains("!=")
            || filter.contains("<>"))
}

/// `None` if it has to wait.
fn common_token(old: TokenRow, new: &TokenRow) -> Option<TokenRow> {
    let mut row = TokenRow { expires_ms: earlier(old.expires_ms, new.expires_ms), ..new.clone() };
    let before = old.settings.and_then(|settings| settings.federation);
    if let Some((old, both)) = before.zip(row.settings.as_mut().and_then(|s| s.federation.as_mut()))
    {
        if (&old.issuer, &old.subject_claim) != (&both.issuer, &both.subject_claim) {
            return None;
        }
        both.audiences = common_limit(&old.audiences, &both.audiences, str::eq)?;
        both.subjects = common_limit(&old.subjects, &both.subjects, covers)?;
    }
    (old.secret_hash == new.secret_hash).then_some(row)
}

impl Merge<'_> {
    /// Whether the replica suspends a recipient, whose grants and tokens then need not wait.
    fn is_suspended(&self, id: &[u8]) -> Result<bool> {
        let row = self.get::<RecipientRow>(Side::Merged, &key_of(tag::RECIPIENT, id))?;
        Ok(row.and_then(|row| row.settings).is_some_and(|settings| settings.suspended))
    }

    fn has_negating_filter(&self, recipient: &[u8]) -> Result<bool> {
        let grants = key_of(tag::GRANT, recipient);
        for grant in self.new.keys_under(&grants)? {
            for key in self.new.keys_under(&key_of(tag::TABLE, &grant[grants.len()..]))? {
                let (old, new) = self.both::<TableRow>(&key)?;
                let mut options = old.into_iter().chain(new).filter_map(|table| table.options);
                if options
                    .any(|own| may_negate(&own.row_filter) || may_negate(&own.partition_filter))
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    pub(super) fn recipient(&mut self, key: &[u8]) -> Result<()> {
        let (old, new) = self.both::<RecipientRow>(key)?;
        // One without a name has no settings, and its only token waits.
        let Some(mut row) = new.filter(|row| !row.name.is_empty()) else {
            return Ok(());
        };
        let is_new = old.is_none();
        let old = old.unwrap_or_default();
        let before = old.settings.unwrap_or_default();
        let after = row.settings.clone().unwrap_or_default();
        let mut both = after.clone();
        let addresses =
            common_limit(&before.allowed_addresses, &after.allowed_addresses, covers_range);
        both.suspended |= is_new || before.suspended || addresses.is_none();
        if !both.suspended {
            both.allowed_addresses = addresses.unwrap_or_default();
        }
        if !both.suspended && before.properties != after.properties {
            let negates = self.has_negating_filter(id_in(key))?;
            // A filter refuses a recipient that lacks its property.
            both.properties.retain(|name, own| match before.properties.get(name) {
                Some(theirs) if !negates => {
                    own.values = common(&theirs.values, &own.values, str::eq);
                    !own.values.is_empty()
                }
                theirs => theirs == Some(&*own),
            });
            if both.properties == before.properties {
                row.properties_epoch = old.properties_epoch;
            } else if both.properties != after.properties {
                row.properties_epoch |= OWN_EPOCH;
            }
        }
        if both != after {
            self.note(tag::RECIPIENT, row.name.clone(), both.suspended);
            self.put(key, &RecipientRow { settings: Some(both), ..row })?;
        }
        Ok(())
    }

    pub(super) fn grant(&mut self, key: &[u8]) -> Result<()> {
        let id = id_in(key);
        let share = key.get(17..).unwrap_or_default();
        let recipient = key_of(tag::RECIPIENT, id);
        let ((None, Some(_)), Some(RecipientRow { name, .. }), false) =
            (self.both::<GrantRow>(key)?, self.get(Side::Old, &recipient)?, self.is_suspended(id)?)
        else {
            return Ok(());
        };
        self.set(key, None)?;
        self.set(&key_of(tag::GRANTEE, [share, id].concat()), None)?;
        self.note(tag::GRANT, format!("{} to {name}", self.share_name(share)?), true);
        self.edit(&recipient, |row: &mut RecipientRow| {
            row.n_grants = row.n_grants.saturating_sub(1)
        })?;
        self.edit(&key_of(tag::SHARE, share), |row: &mut ShareRow| {
            row.n_grants = row.n_grants.saturating_sub(1)
        })
    }

    pub(super) fn token(&mut self, key: &[u8]) -> Result<()> {
        let (old, Some(new)) = self.both::<TokenRow>(key)? else {
            return Ok(());
        };
        if self.is_suspended(&new.recipient_id)? {
            return Ok(());
        }
        let both = old.and_then(|old| common_token(old, &new));
        let row = both.unwrap_or(TokenRow { expires_ms: EXPIRED_MS, ..new });
        if self.put(key, &row)? {
            let recipient =
                self.get::<RecipientRow>(Side::New, &key_of(tag::RECIPIENT, &row.recipient_id))?;
            let holder = match recipient.unwrap_or_default().name {
                name if name.is_empty() => format!("share {}", self.share_name(&row.share_id)?),
                name => format!("recipient {name}"),
            };
            let id = [0..4, 4..6, 6..8, 8..10, 10..16]
                .map(|part| hex::encode(row.token_id.get(part).unwrap_or_default()));
            self.note(tag::TOKEN, format!("{} of {holder}", id.join("-")), true);
        }
        Ok(())
    }
}
