use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::{DELETES_AT_ONCE, MAX_DELETE_MANY};
use crate::put::{RetryToken, new_nonce};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use lakeport_proto::index::{self, command, outcome};
use lakeport_types::ObjectKey;

#[derive(Clone, Debug)]
pub struct DeleteRequest<'a> {
    pub bucket: &'a BucketHandle,
    pub item: DeleteItem,
    /// The principal that deletes; owns the delete marker.
    pub owner: String,
    /// Recognises this request when it is sent again.
    pub retry: Option<RetryToken>,
}

#[derive(Clone, Debug)]
pub struct DeleteItem {
    pub key: ObjectKey,
    /// This version for good; else the current one, which a versioned bucket keeps behind a marker.
    pub version_id: Option<String>,
    /// Evaluated when the deletion is committed.
    pub precondition: index::Precondition,
    pub bypass_governance: bool,
}

impl DeleteItem {
    /// An unconditional deletion that respects retention.
    pub fn new(key: ObjectKey, version_id: Option<String>) -> Self {
        Self {
            key,
            version_id,
            precondition: index::Precondition::default(),
            bypass_governance: false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedObject {
    /// Of the marker that was made, or of the version that went.
    pub version_id: String,
    /// Whether a marker was made or went.
    pub delete_marker: bool,
    /// Whether there was something to delete.
    pub existed: bool,
}

impl Engine {
    /// Deletes an object or one version of it. Deleting what is not there succeeds.
    ///
    /// # Durability
    /// When `Ok`, the deletion is committed; the bytes go later.
    pub fn delete<'a>(
        &'a self,
        request: &'a DeleteRequest<'a>,
    ) -> BoxFuture<'a, Result<DeletedObject, Error>> {
        self.delete_from(request, None)
    }

    /// As [`Self::delete`], with the origin of the delete marker: see [`Self::put_from`].
    pub fn delete_from<'a>(
        &'a self,
        request: &'a DeleteRequest<'a>,
        origin: Option<index::Origin>,
    ) -> BoxFuture<'a, Result<DeletedObject, Error>> {
        Box::pin(async move {
            let retry = request.retry.as_ref().map(|token| index::RetryToken {
                principal: token.principal.clone(),
                operation: "DeleteObject".to_owned(),
                invocation_id: token.invocation_id.clone(),
                digest: Bytes::from(request.item.version_id.clone().unwrap_or_default()),
            });
            let nonce = new_nonce(self.random());
            let make = |range_epoch| {
                command::Kind::DeleteObject(index::DeleteObject {
                    bucket_id: request.bucket.id.0,
                    range_epoch,
                    key: request.item.key.as_str().to_owned(),
                    version_id: request.item.version_id.clone().unwrap_or_default(),
                    precondition: Some(request.item.precondition.clone()),
                    nonce: nonce.clone(),
                    owner: request.owner.clone(),
                    retry: retry.clone(),
                    bypass_governance: request.item.bypass_governance,
                    origin: origin.clone(),
                })
            };
            match self.commit(request.bucket, None, make).await? {
                outcome::Kind::Deleted(deleted) => Ok(DeletedObject {
                    version_id: deleted.version_id,
                    delete_marker: deleted.delete_marker,
                    existed: deleted.existed,
                }),
                other => Err(Error::unexpected("Deleted", &other)),
            }
        })
    }

    /// Deletes many objects, each by itself; outcomes are in the order of the items. With more than
    /// 1,000 items it fails with [`Error::InvalidRequest`] and deletes nothing.
    pub fn delete_many<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        items: Vec<DeleteItem>,
        owner: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Result<DeletedObject, Error>>, Error>> {
        Box::pin(async move {
            if items.len() > MAX_DELETE_MANY {
                return Err(Error::InvalidRequest {
                    what: "more than 1,000 keys to delete at once",
                });
            }
            let deletes = items.into_iter().map(|item| {
                let request = DeleteRequest { bucket, item, owner: owner.to_owned(), retry: None };
                async move { self.delete(&request).await }
            });
            let outcomes = futures::stream::iter(deletes).buffered(DELETES_AT_ONCE);
            Ok(outcomes.collect().await)
        })
    }
}
