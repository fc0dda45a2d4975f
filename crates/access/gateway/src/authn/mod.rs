//! Authentication: access keys, signatures, bearer tokens, temporary credentials, LDAP and OpenID Connect.

pub(crate) mod bearer;
pub(crate) mod console;
pub(crate) mod credentials;
pub(crate) mod error;
pub(crate) mod issue_rate;
pub(crate) mod ldap;
pub(crate) mod oauth;
pub(crate) mod openid;
pub(crate) mod own_requests;
pub(crate) mod principal;
pub(crate) mod recipients;
pub(crate) mod sealing;
pub(crate) mod sessions;
pub mod sigv4;
