//! The one description of the access that a share, a recipient or an identity gives.
//!
//! Filters may hold data, so they appear only as digests.

use crate::error::AdminError;
use crate::json::print_time;
use crate::recipients::access::granted_shares;
use crate::shares::source::source_location;
use crate::table_access::words::grant_view;
use lakeport_admin_api::{Access, AccessObject as Object, GrantedAccess, RecipientSpec, digest_of};
use lakeport_audit::Source;
use lakeport_metadata::control::{
    AccessKey, ControlView, Grantee, LDAP_CONFIG, Properties, Publishing, Restrictions,
    SchemaSource, SharedTable, TableGrant, Token, Volume, fold_name, ldap_name,
};
use lakeport_proto::control::{IssueToken, change_table_grants, command::Kind};
use std::collections::BTreeMap;
use uuid::Uuid;

/// What a command can change.
pub(crate) enum Scope {
    Share(Uuid),
    /// A share with its grants and tokens, which only its removal changes.
    WholeShare(Uuid),
    Recipient(Uuid),
    Token(Uuid),
    User(String),
    Group(String),
    AccessKey(String),
    Policy(String),
    IdentityProvider(String),
    /// With the ID of the bucket, for an audit record.
    BucketPolicy(String, Option<u64>),
}

impl Scope {
    /// `None` for a command that gives and takes no access.
    pub(super) fn of(command: &Kind) -> Option<Self> {
        let id = |bytes: &[u8]| Uuid::from_slice(bytes).ok();
        Some(match command {
            Kind::CreateShare(c) => Self::Share(id(&c.share_id)?),
            Kind::UpdateShare(c) => Self::Share(id(&c.share_id)?),
            Kind::RemoveShare(c) => Self::WholeShare(id(&c.share_id)?),
            Kind::CreateRecipient(c) => Self::Recipient(id(&c.recipient_id)?),
            Kind::PutRecipient(c) => Self::Recipient(id(&c.recipient_id)?),
            Kind::RemoveRecipient(c) => Self::Recipient(id(&c.recipient_id)?),
            Kind::GrantShare(c) => Self::Recipient(id(&c.recipient_id)?),
            Kind::RevokeShare(c) => Self::Recipient(id(&c.recipient_id)?),
            Kind::CreateToken(c) | Kind::IssueToken(IssueToken { token: Some(c), .. }) => {
                if c.share_id.is_empty() {
                    Self::Recipient(id(&c.recipient_id)?)
                } else {
                    Self::Token(id(&c.token_id)?)
                }
            }
            Kind::UpdateToken(c) => Self::Token(id(&c.token_id)?),
            Kind::RemoveToken(c) => Self::Token(id(&c.token_id)?),
            Kind::PutUser(c) => Self::User(c.user.as_ref()?.name.clone()),
            Kind::DeleteUser(c) => Self::User(c.name.clone()),
            Kind::PutGroup(c) => Self::Group(c.group.as_ref()?.name.clone()),
            Kind::DeleteGroup(c) => Self::Group(c.name.clone()),
            Kind::ChangeTableGrants(c) => match c.grantee.clone()? {
                change_table_grants::Grantee::User(name) => Self::User(name),
                change_table_grants::Grantee::Group(name) => Self::Group(name),
            },
            Kind::PutAccessKey(c) => Self::AccessKey(c.key.as_ref()?.access_key_id.clone()),
            Kind::DeleteAccessKey(c) => Self::AccessKey(c.access_key_id.clone()),
            Kind::SetKeyStatus(c) => Self::AccessKey(c.access_key_id.clone()),
            Kind::PutPolicy(c) => Self::Policy(c.name.clone()),
            Kind::DeletePolicy(c) => Self::Policy(c.name.clone()),
            Kind::PutIdentityProvider(c) => {
                Self::IdentityProvider(c.provider.as_ref()?.name.clone())
            }
            Kind::DeleteIdentityProvider(c) => Self::IdentityProvider(c.name.clone()),
            Kind::PutSealedSecret(c) if c.name == LDAP_CONFIG => {
                Self::IdentityProvider(ldap_name(""))
            }
            Kind::PutBucketAccess(c) => Self::BucketPolicy(c.name.clone(), Some(c.bucket_id)),
            _ => return None,
        })
    }
}

/// One object that gives access.
pub(super) struct Item {
    pub(super) object: Object,
    pub(super) name: String,
    pub(super) id: Option<String>,
    pub(super) access: Access,
}

/// All that one scope gives.
#[derive(Default)]
pub(super) struct Description {
    /// The ID and name of the share that it is about.
    pub(super) share: Option<(Uuid, String)>,
    /// Those of the named recipient.
    pub(super) recipient: Option<(Uuid, String)>,
    /// Whether the share holds commits back.
    pub(super) is_held_back: bool,
    /// Whether it is published by hand, and all its published versions are those that recipients saw before.
    pub(super) is_frozen: bool,
    /// By kind, folded name, and the recipient of a grant.
    pub(super) items: BTreeMap<[String; 3], Item>,
}

pub(super) fn describe(view: &ControlView, scope: &Scope) -> Result<Description, AdminError> {
    let mut all = Description::default();
    match scope {
        Scope::Share(id) => all.add_share(view, *id)?,
        Scope::WholeShare(id) => {
            all.add_share(view, *id)?;
            all.add_readers(view, *id)?;
        }
        Scope::Recipient(id) => all.add_recipient(view, *id)?,
        Scope::Token(id) => {
            if let Some(token) = view.token(*id)? {
                let name = view.recipient(token.recipient)?.and_then(|r| r.name);
                all.recipient = name.map(|name| (token.recipient, name));
                let share = token.share.map(|id| view.share_by_id(id)).transpose()?;
                all.share = share.flatten().map(|share| (share.id, share.name));
                all.add_token(token);
            }
        }
        _ => all.add_identity(view, scope)?,
    }
    Ok(all)
}

pub(super) fn table_access(view: &ControlView, table: &SharedTable) -> Result<Access, AdminError> {
    let source = Source::of_table(view, &table.source)?;
    let bucket = table.buckets.iter().find(|b| b.name == table.source.bucket());
    Ok(Access {
        source: Some(source.name),
        source_id: source.id,
        bucket_id: bucket.map(|bucket| bucket.bucket_id),
        closed: source.location.is_none()
            || view.lost_bucket(table)?.is_some()
            || view.has_lost_entry(&table.source)?
            || view.view_state(table)?.is_closed(),
        // The description of its share has the publishing mode.
        publish: None,
        ..Access::from(table.restrictions())
    })
}

pub(super) fn source_access(source: &SchemaSource) -> Access {
    Access {
        source: Some(source_location(source)),
        bucket_id: Some(source.bucket_id),
        ..Access::from(Restrictions::of_source(source))
    }
}

pub(super) fn volume_access(view: &ControlView, volume: &Volume) -> Result<Access, AdminError> {
    Ok(Access {
        source: Some(Source::folder(&volume.bucket, &volume.location).name),
        bucket_id: Some(volume.bucket_id).filter(|id| *id > 0),
        closed: view.has_lost_bucket(volume)?,
        ..Access::default()
    })
}

impl Description {
    /// A recipient as it is configured, without IDs and tokens.
    pub(super) fn of_spec(spec: &RecipientSpec) -> Self {
        let mut all = Self::default();
        all.add_settings(
            None,
            &spec.name,
            spec.suspended.unwrap_or_default(),
            &spec.allowed_addresses,
            &spec.properties,
        );
        for share in &spec.shares {
            all.add_grant(None, share, &spec.name);
        }
        all
    }

    fn add(&mut self, object: Object, id: Option<Uuid>, name: &str, access: Access) {
        let recipient = fold_name(access.recipient.as_deref().unwrap_or_default());
        let folded = match object {
            Object::AccessKey => name.to_owned(),
            _ => fold_name(name),
        };
        let key = [object.to_string(), folded, recipient];
        let item = Item { object, name: name.to_owned(), id: id.map(|id| id.to_string()), access };
        self.items.insert(key, item);
    }

    fn add_share(&mut self, view: &ControlView, id: Uuid) -> Result<(), AdminError> {
        let Some(share) = view.share_by_id(id)? else {
            return Ok(());
        };
        let access = Access {
            user: Some(share.owner.clone()).filter(|owner| !owner.is_empty()),
            // Each of its tables has its own history.
            history: None,
            ..Access::from(share.restrictions())
        };
        self.is_held_back = share.publishing != Publishing::Immediate;
        self.is_frozen = share.publishing == Publishing::Manual;
        self.add(Object::Share, Some(id), &share.name, access);
        self.share = Some((id, share.name));
        for schema in view.schemas(id, None, usize::MAX)? {
            if let Some(source) = &schema.source {
                let name = format!("{}.*", schema.name);
                self.add(Object::Source, None, &name, source_access(source));
            }
        }
        for table in view.tables(id, None, usize::MAX)? {
            let name = format!("{}.{}", table.schema, table.name);
            self.is_frozen &= table.published.as_ref().is_none_or(|published| published.frozen);
            let access = table_access(view, &table)?;
            self.add(Object::Table, Some(table.id), &name, access);
        }
        for volume in view.volumes(id, None, usize::MAX)? {
            let name = format!("{}.{}", volume.schema, volume.name);
            let access = volume_access(view, &volume)?;
            self.add(Object::Volume, Some(volume.id), &name, access);
        }
        Ok(())
    }

    fn add_readers(&mut self, view: &ControlView, id: Uuid) -> Result<(), AdminError> {
        let Some((_, share)) = self.share.clone() else {
            return Ok(());
        };
        for recipient in view.recipients_of_share(id, None, usize::MAX)? {
            match view.recipient(recipient)?.and_then(|r| r.name) {
                Some(name) => self.add_grant(Some(id), &share, &name),
                None => {
                    for token in view.tokens_of_recipient(recipient)? {
                        self.add_token(token);
                    }
                }
            }
        }
        Ok(())
    }

    fn add_recipient(&mut self, view: &ControlView, id: Uuid) -> Result<(), AdminError> {
        let Some(recipient) = view.recipient(id)? else {
            return Ok(());
        };
        let name = recipient.name.unwrap_or_default();
        let addresses = recipient.allowed_addresses;
        self.add_settings(
            Some(id),
            &name,
            recipient.is_suspended,
            &addresses,
            &recipient.properties,
        );
        for share in granted_shares(view, id)? {
            self.add_grant(Some(share.id), &share.name, &name);
        }
        self.recipient = Some((id, name));
        for token in view.tokens_of_recipient(id)? {
            self.add_token(token);
        }
        Ok(())
    }

    fn add_settings(
        &mut self,
        id: Option<Uuid>,
        recipient: &str,
        is_suspended: bool,
        addresses: &[String],
        properties: &Properties,
    ) {
        let digests = properties.iter().filter_map(|(name, values)| {
            Some((name.clone(), digest_of(serde_json::json!(values).to_string())?))
        });
        let access = Access {
            properties: digests.collect(),
            enabled: Some(!is_suspended),
            allowed_addresses: addresses.to_vec(),
            ..Access::default()
        };
        self.add(Object::Recipient, id, recipient, access);
    }

    fn add_grant(&mut self, id: Option<Uuid>, name: &str, recipient: &str) {
        let access = Access { recipient: Some(recipient.to_owned()), ..Access::default() };
        self.add(Object::Grant, id, name, access);
    }

    fn add_token(&mut self, token: Token) {
        let (issuer, subjects) = token.federation.map(|f| (f.issuer, f.subjects)).unzip();
        let access = Access {
            recipient: self.recipient.as_ref().map(|(_, name)| name.clone()),
            expires_at: token.expires.map(print_time),
            issuer,
            subjects: subjects.unwrap_or_default(),
            ..Access::default()
        };
        self.add(Object::Token, Some(token.id), &token.id.to_string(), access);
    }

    fn add_key(&mut self, key: AccessKey) {
        let access = Access {
            user: key.user,
            policy: key.policy,
            enabled: Some(key.enabled),
            expires_at: key.expires.map(print_time),
            document: digest_of(&key.sealed_secret),
            ..Access::default()
        };
        self.add(Object::AccessKey, None, &key.id, access);
    }

    /// Also adds those without effect, which a restore of their table would revive.
    fn add_table_grants(
        &mut self,
        view: &ControlView,
        grantee: &Grantee,
        grants: &[TableGrant],
    ) -> Result<(), AdminError> {
        let (user, group) = match grantee {
            Grantee::User(name) => (Some(name.clone()), None),
            Grantee::Group(name) => (None, Some(name.clone())),
        };
        for grant in grants {
            let shown = grant_view(view, grantee, grant)?;
            let target = shown.target;
            let granted = GrantedAccess {
                user: user.clone(),
                group: group.clone(),
                warehouse: grant.warehouse.clone(),
                namespace: grant.namespace.clone(),
                table_id: target.id.clone(),
                write: grant.write,
            };
            let identity = format!("{:?} {:?}", granted.namespace, granted.table_id);
            let key = [Object::TableGrant.to_string(), grant.warehouse.clone(), identity];
            let access = Access {
                source: Some(target.path.clone()),
                source_id: target.id.clone(),
                closed: shown.target_kind == lakeport_admin_api::TargetKind::Dropped,
                table_grant: Some(granted),
                ..Access::default()
            };
            let item =
                Item { object: Object::TableGrant, name: target.path, id: target.id, access };
            self.items.insert(key, item);
        }
        Ok(())
    }

    fn add_identity(&mut self, view: &ControlView, scope: &Scope) -> Result<(), AdminError> {
        let holder =
            |enabled, policies| Access { enabled: Some(enabled), policies, ..Access::default() };
        let (object, name, access) = match scope {
            Scope::User(name) => {
                for key in view.access_keys_of(name)? {
                    self.add_key(key);
                }
                let user = view.user(name)?;
                if let Some(user) = &user {
                    self.add_table_grants(view, &Grantee::User(name.clone()), &user.table_grants)?;
                }
                let access = user.map(|user| Access {
                    groups: user.groups.clone(),
                    ..holder(user.is_active(), user.policies)
                });
                (Object::User, name, access)
            }
            Scope::Group(name) => {
                let group = view.group(name)?;
                if let Some(group) = &group {
                    self.add_table_grants(
                        view,
                        &Grantee::Group(name.clone()),
                        &group.table_grants,
                    )?;
                }
                let access = group.map(|g| holder(g.enabled, g.policies));
                (Object::Group, name, access)
            }
            Scope::Policy(name) => {
                let access = view.policy(name)?.map(|policy| Access {
                    document: digest_of(&policy.document),
                    policy: Some(policy.document),
                    ..Access::default()
                });
                (Object::Policy, name, access)
            }
            // No OpenID provider can have this name.
            Scope::IdentityProvider(name) if *name == ldap_name("") => {
                let access = view.sealed_secret(LDAP_CONFIG)?.map(|row| Access {
                    document: digest_of(&row.sealed_secret),
                    ..Access::default()
                });
                (Object::IdentityProvider, name, access)
            }
            Scope::IdentityProvider(name) => {
                let access = view.identity_provider(name)?.map(|provider| Access {
                    issuer: Some(provider.signer()),
                    subjects: provider.subjects.clone(),
                    ..holder(provider.enabled, provider.grants())
                });
                (Object::IdentityProvider, name, access)
            }
            Scope::BucketPolicy(name, id) => {
                let row = view.bucket_access(name)?.filter(|row| !row.policy.is_empty());
                let source_id = id.map(|id| id.to_string());
                let access = row.map(|row| Access {
                    source_id,
                    policy: Some(row.policy),
                    ..Access::default()
                });
                (Object::BucketPolicy, name, access)
            }
            Scope::AccessKey(id) => {
                if let Some(key) = view.access_key(id)? {
                    self.add_key(key);
                }
                return Ok(());
            }
            _ => return Ok(()),
        };
        if let Some(access) = access {
            self.add(object, None, name, access);
        }
        Ok(())
    }
}
