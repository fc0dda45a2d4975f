//! Reads objects with `object_store`, which resumes a body that breaks off.

use super::failure::{S3Error, explain};
use super::retry::{self, Reading};
use super::{Request, S3, check_length, path_of};
use crate::ClientError;
use crate::error::optional;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use object_store::ObjectMeta;
use reqwest::Method;
use reqwest::header::HeaderMap;
use std::ops::Range;
use std::sync::Arc;

/// An object, or a range of it, whose body is still to come.
pub struct Download {
    pub headers: HeaderMap,
    /// Its size is that of the whole object, and its location means nothing.
    pub meta: ObjectMeta,
    pub range: Range<u64>,
    pub body: BoxStream<'static, Result<Bytes, ClientError>>,
}

impl S3 {
    /// Starts the GET or HEAD of an object.
    pub async fn download(
        &self,
        request: &Request,
        range: Option<Range<u64>>,
    ) -> Result<Download, ClientError> {
        let store = Arc::clone(self.transport.store());
        let opened = Box::pin(retry::run(&store, request, Reading::Object, range)).await;
        let (received, object) = opened.map_err(|error| match error {
            // A response to HEAD has no error document.
            ClientError::Foreign { status: 403, .. } if request.method == Method::HEAD => {
                S3Error::denied()
            }
            error => error,
        })?;
        Ok(Download {
            headers: received.headers,
            meta: object.meta.clone(),
            range: object.range.clone(),
            body: object.into_stream().map_err(move |error| explain(&store, &error)).boxed(),
        })
    }

    /// The bytes of an object of any size.
    pub async fn read(
        &self,
        bucket: &str,
        key: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>>, ClientError> {
        Ok(self.open(Method::GET, bucket, key, None).await?.body)
    }

    /// `None` if the object does not exist.
    pub async fn size(&self, bucket: &str, key: &str) -> Result<Option<u64>, ClientError> {
        let found = optional(self.open(Method::HEAD, bucket, key, None).await)?;
        Ok(found.map(|object| object.meta.size))
    }

    pub(super) async fn open(
        &self,
        method: Method,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<Download, ClientError> {
        check_length("bucket name", bucket)?;
        path_of(key)?;
        self.download(&Request::new(method, &format!("{bucket}/{key}")), range).await
    }
}
