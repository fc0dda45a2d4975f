//! The credentials that sign a store's requests, and their renewal.

use crate::ClientError;
use async_trait::async_trait;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;
use std::sync::Arc;

/// The origin of temporary credentials.
#[async_trait]
pub trait Renew: Send + Sync {
    /// Returns the current access key, secret key and session token. The token may be empty.
    async fn renew(&self) -> Result<[String; 3], ClientError>;
}

pub(crate) struct Credentials {
    current: Mutex<Arc<AwsCredential>>,
    pub(crate) origin: Option<Arc<dyn Renew>>,
    /// Held during a renewal, so that the requests in flight share one.
    renewing: tokio::sync::Mutex<()>,
}

fn credential_of([key_id, secret_key, token]: [String; 3]) -> AwsCredential {
    AwsCredential { key_id, secret_key, token: Some(token).filter(|token| !token.is_empty()) }
}

impl Credentials {
    pub(crate) fn new(keys: [String; 3]) -> Self {
        let current = Mutex::new(Arc::new(credential_of(keys)));
        Self { current, origin: None, renewing: tokio::sync::Mutex::default() }
    }

    pub(crate) fn current(&self) -> Arc<AwsCredential> {
        Arc::clone(&self.current.lock())
    }

    /// Replaces credentials that the store has refused. Returns whether there are others now.
    pub(crate) async fn renew(&self, refused: &AwsCredential) -> Result<bool, ClientError> {
        let Some(origin) = &self.origin else {
            return Ok(false);
        };
        let _alone = self.renewing.lock().await;
        if *self.current() == *refused {
            let fresh = credential_of(origin.renew().await?);
            *self.current.lock() = Arc::new(fresh);
        }
        Ok(*self.current() != *refused)
    }
}
