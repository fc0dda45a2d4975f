use super::ControlView;
use crate::control::keys as key;
use crate::control::model::{
    Recipient, Schema, Share, SharedTable, SharedTableRef, Token, WithheldTable,
};
use crate::control::names::fold_name;
use crate::control::read_error::ReadError;
use crate::control::rows::{corrupt, exists, lookup_uuid, scan, scan_uuids};
use lakeport_proto::control::{
    RecipientRow, SchemaRow, ShareRow, TableIdRow, TableRow, TokenRow, WithheldRow,
};
use uuid::Uuid;

impl ControlView {
    /// The tables that a share keeps its sources from discovering.
    pub fn withheld_tables(&self, share: Uuid) -> Result<Vec<WithheldTable>, ReadError> {
        self.list::<WithheldRow, _>(
            "withheld table",
            &key::uuid(key::WITHHELD_TABLE, share),
            None,
            usize::MAX,
        )
    }

    /// A share by its name, without regard to case.
    pub fn share(&self, name: &str) -> Result<Option<Share>, ReadError> {
        let name_key = key::folded(key::SHARE_NAME, name);
        match lookup_uuid(self.rows(), "share name", &name_key)? {
            Some(id) => {
                let share = self.share_by_id(id)?;
                share.map(Some).ok_or_else(|| corrupt("share name", &name_key))
            }
            None => Ok(None),
        }
    }

    pub fn share_by_id(&self, id: Uuid) -> Result<Option<Share>, ReadError> {
        self.get::<ShareRow, _>("share", &key::uuid(key::SHARE, id))
    }

    /// Shares in order of their folded names, from behind the name `after`.
    pub fn shares(&self, after: Option<&str>, max: usize) -> Result<Vec<Share>, ReadError> {
        let after = after.map(fold_name);
        let after = after.as_ref().map(String::as_bytes);
        let mut shares = Vec::new();
        for (name_key, value) in scan(self.rows(), &key::single(key::SHARE_NAME), after, max)? {
            let bad = || corrupt("share name", &name_key);
            let id = Uuid::from_slice(&value).map_err(|_| bad())?;
            shares.push(self.share_by_id(id)?.ok_or_else(bad)?);
        }
        Ok(shares)
    }

    /// A schema of a share, without regard to case.
    pub fn schema(&self, share: Uuid, name: &str) -> Result<Option<Schema>, ReadError> {
        self.get::<SchemaRow, _>("schema", &key::schema(share, name))
    }

    /// Schemas of a share in order of their folded names, from behind the name `after`.
    pub fn schemas(
        &self,
        share: Uuid,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<Schema>, ReadError> {
        let after = after.map(fold_name);
        let after = after.as_ref().map(String::as_bytes);
        self.list::<SchemaRow, _>("schema", &key::uuid(key::SCHEMA, share), after, max)
    }

    /// A shared table, without regard to case.
    pub fn table(
        &self,
        share: Uuid,
        schema: &str,
        name: &str,
    ) -> Result<Option<SharedTable>, ReadError> {
        self.get::<TableRow, _>("shared table", &key::table(share, schema, name))
    }

    /// Tables of one schema in order of their folded names, from behind the name `after`.
    pub fn tables_of_schema(
        &self,
        share: Uuid,
        schema: &str,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<SharedTable>, ReadError> {
        let after = after.map(fold_name);
        let after = after.as_ref().map(String::as_bytes);
        let prefix = key::tables_of_schema(share, schema);
        self.list_tables(&prefix, after, max)
    }

    /// All tables of a share in order of folded (schema, name), from behind that pair in `after`.
    pub fn tables(
        &self,
        share: Uuid,
        after: Option<(&str, &str)>,
        max: usize,
    ) -> Result<Vec<SharedTable>, ReadError> {
        let prefix = key::uuid(key::TABLE, share);
        let after = after.map(|(schema, name)| key::table(share, schema, name));
        let after = after.as_ref().map(|k| &k[prefix.len()..]);
        self.list_tables(&prefix, after, max)
    }

    /// Where the shared table with this id is; `None` when it is shared no more.
    pub fn table_by_id(&self, id: Uuid) -> Result<Option<SharedTableRef>, ReadError> {
        self.get::<TableIdRow, _>("table id", &key::uuid(key::TABLE_ID, id))
    }

    pub fn recipient(&self, id: Uuid) -> Result<Option<Recipient>, ReadError> {
        self.get::<RecipientRow, _>("recipient", &key::uuid(key::RECIPIENT, id))
    }

    /// A named recipient, without regard to case.
    pub fn recipient_by_name(&self, name: &str) -> Result<Option<Recipient>, ReadError> {
        let name_key = key::folded(key::RECIPIENT_NAME, name);
        match lookup_uuid(self.rows(), "recipient name", &name_key)? {
            Some(id) => {
                let found = self.recipient(id)?;
                found.map(Some).ok_or_else(|| corrupt("recipient name", &name_key))
            }
            None => Ok(None),
        }
    }

    /// Named recipients in order of their folded names, from behind the name `after`.
    pub fn recipients(&self, after: Option<&str>, max: usize) -> Result<Vec<Recipient>, ReadError> {
        let after = after.map(fold_name);
        let after = after.as_ref().map(String::as_bytes);
        let mut recipients = Vec::new();
        for (name_key, value) in scan(self.rows(), &key::single(key::RECIPIENT_NAME), after, max)? {
            let bad = || corrupt("recipient name", &name_key);
            let id = Uuid::from_slice(&value).map_err(|_| bad())?;
            recipients.push(self.recipient(id)?.ok_or_else(bad)?);
        }
        Ok(recipients)
    }

    /// When a share was granted to a recipient, in milliseconds since the epoch.
    pub fn granted_ms(&self, recipient: Uuid, share: Uuid) -> Result<Option<u64>, ReadError> {
        let row = crate::control::rows::lookup(
            self.rows(),
            "grant",
            &key::uuid_pair(key::GRANT, recipient, share),
        )?;
        Ok(row.map(|row: lakeport_proto::control::GrantRow| row.granted_ms))
    }

    pub fn is_granted(&self, recipient: Uuid, share: Uuid) -> Result<bool, ReadError> {
        let grant = key::uuid_pair(key::GRANT, recipient, share);
        exists(self.rows(), &grant)
    }

    /// Ids of the shares a recipient may read, in order of ids, from behind `after`.
    pub fn shares_of_recipient(
        &self,
        recipient: Uuid,
        after: Option<Uuid>,
        max: usize,
    ) -> Result<Vec<Uuid>, ReadError> {
        let prefix = key::uuid(key::GRANT, recipient);
        scan_uuids(self.rows(), "grant", &prefix, after, max)
    }

    /// Ids of the recipients that may read a share, in order of ids, from behind `after`.
    pub fn recipients_of_share(
        &self,
        share: Uuid,
        after: Option<Uuid>,
        max: usize,
    ) -> Result<Vec<Uuid>, ReadError> {
        let prefix = key::uuid(key::GRANTEE, share);
        scan_uuids(self.rows(), "grantee", &prefix, after, max)
    }

    /// A token by its id, in any state: see [`Token::is_expired`].
    pub fn token(&self, id: Uuid) -> Result<Option<Token>, ReadError> {
        self.get::<TokenRow, _>("token", &key::uuid(key::TOKEN, id))
    }

    /// A token by the hash of its secret, in any state: see [`Token::is_expired`].
    pub fn token_by_hash(&self, hash: &[u8; 32]) -> Result<Option<Token>, ReadError> {
        let hash_key = key::hash(key::TOKEN_HASH, hash);
        match lookup_uuid(self.rows(), "token hash", &hash_key)? {
            Some(id) => {
                let token = self.token(id)?;
                token.map(Some).ok_or_else(|| corrupt("token hash", &key::uuid(key::TOKEN, id)))
            }
            None => Ok(None),
        }
    }

    /// The tokens of a recipient in order of ids.
    pub fn tokens_of_recipient(&self, recipient: Uuid) -> Result<Vec<Token>, ReadError> {
        let prefix = key::uuid(key::TOKEN_OF_RECIPIENT, recipient);
        let ids = scan_uuids(self.rows(), "token of a recipient", &prefix, None, usize::MAX)?;
        let tokens = ids.into_iter().map(|id| {
            self.token(id)?
                .ok_or_else(|| corrupt("token of a recipient", &key::uuid(key::TOKEN, id)))
        });
        tokens.collect()
    }

    /// Every token that opens a share, those of named recipients included, oldest first.
    pub fn tokens_of_share(&self, share: Uuid) -> Result<Vec<Token>, ReadError> {
        let mut tokens = Vec::new();
        for recipient in self.recipients_of_share(share, None, usize::MAX)? {
            tokens.extend(self.tokens_of_recipient(recipient)?);
        }
        tokens.sort_by_key(|t| (t.created, t.revision));
        Ok(tokens)
    }
}
