//! Who is asking.

use crate::authn::ldap::{LdapIdentity, LdapSession};
use crate::authn::openid::WebIdentity;
use crate::authn::recipients::Attributes;
use crate::authz::decision::{Policies, StagedTable};
use crate::files::grant::Grant;
use lakeport_iam::Policy;
use lakeport_metadata::control::TokenKind;
use lakeport_types::TimestampMs;
use std::net::IpAddr;
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Debug)]
pub enum Principal {
    /// The holder of the root credentials: everything is allowed but what no one may do.
    Root,
    /// A user, through one of their access keys or their LDAP password, with their policies.
    User {
        user: String,
        /// The access key the request was signed with; empty after a sign-in with a password.
        access_key: String,
        policies: Policies,
        /// `None` for a local user.
        ldap: Option<Box<LdapIdentity>>,
    },
    /// An access key that has its own policy, or belongs to the root.
    ServiceAccount(ServiceAccount),
    /// Somebody whom an identity provider knows, by a token of it.
    WebIdentity(WebIdentity),
    /// One of the above, through temporary credentials.
    Session(Session),
    /// A recipient of a share, by one of its tokens.
    Recipient(RecipientInfo),
    /// A recipient of a share, through temporary credentials for the files of one shared table. They end
    /// with what this grant stands for.
    TableReader(Grant),
    Anonymous,
}

/// An access key that is allowed what both its owner and its own policy allow.
#[derive(Clone, Debug)]
pub struct ServiceAccount {
    pub(crate) access_key: String,
    /// The root or a user.
    pub(crate) owner: Arc<Principal>,
    pub(crate) policy: Option<Arc<Policy>>,
}

/// Temporary credentials that are good now.
#[derive(Clone, Debug)]
pub struct Session {
    /// Whom they act for, as they are now: the root, a user, a service account or a web identity.
    pub holder: Arc<Principal>,
    /// What the session may do of what its holder may do; `None`: all of it.
    pub policy: Option<Arc<Policy>>,
    pub expires: TimestampMs,
    /// Whether it is a bearer token of ours, which can be exchanged for a fresh one.
    pub(crate) is_renewable: bool,
    /// The table that they were made to write the first files of.
    pub(crate) staged: Option<StagedTable>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecipientInfo {
    /// The token, by id; never its secret.
    pub token_id: Uuid,
    /// Whose token it is. What they may read stands in their grants.
    pub recipient_id: Uuid,
    /// When it ends; `None` never.
    pub expires: Option<TimestampMs>,
    /// `None` for the token of a single share.
    pub recipient_name: Option<String>,
    pub kind: TokenKind,
    /// The subject of its JWT, if it used its own identity provider.
    pub subject: Option<String>,
    pub address: IpAddr,
    /// Its own endpoint, if it has one.
    pub endpoint: Option<String>,
    /// What filters refer to.
    pub attributes: Box<Attributes>,
}

impl Principal {
    /// Whether it is a recipient of a share, by a token or by vended credentials.
    pub(crate) fn is_recipient(&self) -> bool {
        matches!(self, Self::Recipient(_) | Self::TableReader(_))
    }

    /// The access key of a user that what they do hangs on: for a session the one it was made with.
    pub fn access_key(&self) -> Option<&str> {
        match self {
            Self::User { access_key, .. } => Some(access_key.as_str()).filter(|id| !id.is_empty()),
            Self::ServiceAccount(account) => Some(&account.access_key),
            Self::Session(session) => session.holder.access_key(),
            Self::Root
            | Self::WebIdentity(_)
            | Self::Recipient(_)
            | Self::TableReader(_)
            | Self::Anonymous => None,
        }
    }

    /// When all ends that is made of this identity: with the session or the token that proves it. `None` for
    /// an access key, and for a bearer token of ours, which is as good as its key since it can be renewed.
    pub fn ends(&self) -> Option<TimestampMs> {
        match self {
            Self::WebIdentity(identity) => Some(identity.expires),
            Self::Session(session) if session.is_renewable => session.holder.ends(),
            Self::Session(session) => Some(session.expires),
            Self::Recipient(recipient) => recipient.expires,
            Self::User { .. } => self.ldap_session().map(|session| session.expires),
            Self::Root | Self::ServiceAccount(_) | Self::TableReader(_) | Self::Anonymous => None,
        }
    }

    /// Who it is to an identity provider, be it through a session.
    pub fn web_identity(&self) -> Option<&WebIdentity> {
        match self {
            Self::WebIdentity(identity) => Some(identity),
            Self::Session(session) => session.holder.web_identity(),
            _ => None,
        }
    }

    /// Who it is in the LDAP directory, be it through a session or an access key.
    pub(crate) fn ldap_identity(&self) -> Option<&LdapIdentity> {
        match self {
            Self::User { ldap, .. } => ldap.as_deref(),
            Self::ServiceAccount(account) => account.owner.ldap_identity(),
            Self::Session(session) => session.holder.ldap_identity(),
            _ => None,
        }
    }

    pub(crate) fn ldap_session(&self) -> Option<LdapSession> {
        self.ldap_identity()?.session
    }

    /// Whether it comes from an LDAP user's password, and no session policy limits it.
    pub fn is_ldap_sign_in(&self) -> bool {
        self.ldap_session().is_some()
            && !matches!(self, Self::Session(session) if session.policy.is_some())
    }

    /// Whether it acts for the root: with the root credentials, an access key of the root, or a session of either.
    pub fn acts_for_root(&self) -> bool {
        match self {
            Self::ServiceAccount(account) => account.owner.is_root(),
            Self::Session(session) => session.holder.acts_for_root(),
            _ => self.is_root(),
        }
    }

    /// Whether it has the root credentials or a session of them, which can't be revoked while the server runs.
    pub fn is_root(&self) -> bool {
        match self {
            Self::Root => true,
            Self::Session(session) => session.holder.is_root(),
            Self::User { .. }
            | Self::ServiceAccount(_)
            | Self::WebIdentity(_)
            | Self::Recipient(_)
            | Self::TableReader(_)
            | Self::Anonymous => false,
        }
    }

    /// Name for logs, owners and retry recognition; a session has its holder's. Never a secret.
    pub fn name(&self) -> String {
        match self {
            Self::Root => "root".to_owned(),
            Self::Session(session) => session.holder.name(),
            Self::ServiceAccount(account) => account.owner.name(),
            Self::User { user, .. } => user.clone(),
            Self::WebIdentity(identity) => identity.name(),
            Self::Recipient(r) => format!("token:{}", r.token_id),
            Self::TableReader(grant) => format!("token:{}", grant.token_id),
            Self::Anonymous => "anonymous".to_owned(),
        }
    }
}
