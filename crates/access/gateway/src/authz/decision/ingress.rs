//! Which identities are accepted on each way into the node, whatever their policies allow.

use crate::authn::error::AuthError;
use crate::authn::principal::Principal;
use crate::gateway::Gateway;
use crate::http::request::Ingress;

pub(crate) const RECIPIENTS_ONLY: &str = "this address serves only recipients of shares: use the store's internal address \
                                          for S3, STS, the Iceberg catalog and the admin API";
const DEFAULT_ROOT: &str = "the default root credentials are accepted only at localhost, and not through a proxy: set \
                            LAKEPORT_ROOT_USER and LAKEPORT_ROOT_PASSWORD, and restart the server";

impl Gateway {
    /// The first rule of every authorisation decision. Authentication applies it too, so that a refused identity
    /// gets the reason, and no session.
    pub fn check_ingress(&self, principal: &Principal, ingress: Ingress) -> Result<(), AuthError> {
        match ingress {
            Ingress::Public if !principal.is_recipient() => {
                Err(AuthError::WrongIngress(RECIPIENTS_ONLY))
            }
            Ingress::Forwarded if self.settings.has_implicit_root && principal.is_root() => {
                Err(AuthError::WrongIngress(DEFAULT_ROOT))
            }
            Ingress::Direct | Ingress::Forwarded | Ingress::Public => Ok(()),
        }
    }
}
