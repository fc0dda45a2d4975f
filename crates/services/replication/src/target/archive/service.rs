//! Requests to the S3 service, and the sealed messages there. From protocol 2 on most of them have a spare.

use super::{Archive, DAMAGED, HEAD, damaged};
use crate::error::{Error, Result};
use crate::target::OUT_OF_SPACE;
use crate::wire;
use bytes::Bytes;
use futures::StreamExt;
use lakeport_env::Backoff;
use lakeport_types::root_cause;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use prost::Message;
use std::time::Duration;

pub(super) const SPARE: &str = "spare/";
/// An object that fails so often, while the service answers for another, counts as damaged.
const READ_RETRIES: Backoff = Backoff::constant(Duration::from_millis(500)).attempts(4);
/// R2 and Google Cloud Storage take one write of a name per second, and some names are written in every round.
const THROTTLED_RETRIES: Backoff = Backoff::constant(Duration::from_secs(1)).attempts(4);
/// The remedy of an error that is never taken for damage.
const THROTTLED: &str = "wait, or raise the service's request limit";

/// Whether a response says that a disk or a quota is full. S3 has no code for that, so each service has its own.
fn is_full(text: &str, code: &str) -> bool {
    text.contains("507 Insufficient Storage")
        || ["QuotaExceeded", "StorageFull"].iter().any(|ending| code.ends_with(ending))
}

/// A service throttles each prefix by itself, so this says nothing about the object. MinIO's `SlowDownRead` does.
fn is_throttled(text: &str, code: &str) -> bool {
    text.contains("429 Too Many Requests") || code == "SlowDown"
}

/// Takes a damaged message for a missing one.
pub(crate) fn if_intact<T>(read: Result<Option<T>>) -> Result<Option<T>> {
    match read {
        Err(error) if error.code == DAMAGED => Ok(None),
        read => read,
    }
}

impl Archive {
    pub(crate) fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    fn failure(&self, error: &object_store::Error) -> Error {
        let text = error.to_string();
        let element =
            |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let cause = match element("Code").zip(element("Message")) {
            Some((code, message)) => format!("{code}: {message}"),
            None => root_cause(error).to_string(),
        };
        let endpoint = self.location.endpoint().unwrap_or_default();
        let message = format!("{} at {endpoint}: {cause}", self.location);
        if is_full(&text, element("Code").unwrap_or_default()) {
            Error::new(OUT_OF_SPACE, message, "add space or raise the quota there")
        } else if is_throttled(&text, element("Code").unwrap_or_default()) {
            Error { remedy: THROTTLED.to_owned(), ..Error::failed(message) }
        } else {
            Error::failed(message)
        }
    }

    async fn get_once(&self, name: &str) -> Result<Option<Bytes>> {
        match async { self.store.get(&self.path(name)).await?.bytes().await }.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failure(&error)),
        }
    }

    pub(super) async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        let mut retries = READ_RETRIES.start();
        loop {
            let error = match self.get_once(name).await {
                Err(error) if name != HEAD && error.remedy != THROTTLED => error,
                found => return found,
            };
            self.get_once(HEAD).await?;
            if !retries.wait().await {
                return Err(damaged(format!("{name} can't be read: {error}")));
            }
        }
    }

    /// When an object was last written, by the service's clock and rounded down to seconds; 0 if it is missing.
    pub(in crate::target) async fn modified_ms(&self, name: &str) -> Result<u64> {
        match self.store.get(&self.path(name)).await {
            Ok(found) => {
                Ok(u64::try_from(found.meta.last_modified.timestamp_millis()).unwrap_or(0))
            }
            Err(object_store::Error::NotFound { .. }) => Ok(0),
            Err(error) => Err(self.failure(&error)),
        }
    }

    /// Unlike [`Self::put`], it makes no room.
    pub(super) async fn put_once(&self, name: &str, bytes: Bytes) -> Result<()> {
        let mut retries = THROTTLED_RETRIES.start();
        loop {
            let put = self.store.put(&self.path(name), bytes.clone().into()).await;
            match put.map_err(|error| self.failure(&error)) {
                Err(error) if error.remedy == THROTTLED && retries.wait().await => {}
                put => return put.map(drop),
            }
        }
    }

    pub(super) async fn delete_one(&self, name: &str) -> Result<()> {
        match self.store.delete(&self.path(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failure(&error)),
        }
    }

    /// Deletes a message, after its spare.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        self.delete_one(&format!("{SPARE}{name}")).await?;
        self.delete_one(name).await
    }

    /// A message is sealed for its name, so none can take the place of another.
    pub(super) async fn read_one<M: Message + Default>(&self, name: &str) -> Result<Option<M>> {
        let purpose = name.strip_prefix(SPARE).unwrap_or(name);
        let open = |sealed: Bytes| {
            wire::open(&self.sealer, purpose, &sealed)
                .map_err(|_| damaged(format!("{name} is damaged in {}", self.location)))
        };
        self.get(name).await?.map(open).transpose()
    }

    /// A message, or else its spare.
    pub(crate) async fn read<M: Message + Default>(&self, name: &str) -> Result<Option<M>> {
        let damage = match self.read_one(name).await {
            Ok(None) => None,
            Err(error) if error.code == DAMAGED => Some(error),
            read => return read,
        };
        match (self.read_one(&format!("{SPARE}{name}")).await?, damage) {
            (None, Some(error)) => Err(error),
            (spare, _) => Ok(spare),
        }
    }

    pub(super) async fn write_one(&self, name: &str, message: &impl Message) -> Result<()> {
        let purpose = name.strip_prefix(SPARE).unwrap_or(name);
        self.put(name, wire::seal(&self.sealer, purpose, message)).await
    }

    /// The spare goes first, so that it is never the older one.
    pub(crate) async fn write(&self, name: &str, message: &impl Message) -> Result<()> {
        self.write_one(&format!("{SPARE}{name}"), message).await?;
        self.write_one(name, message).await
    }

    /// Names and sizes in a folder, at any depth, for as long as the names have a prefix.
    pub(super) async fn list_sizes(
        &self,
        folder: &str,
        prefix: &str,
        after: &str,
        max: usize,
    ) -> Result<Vec<(String, u64)>> {
        let folder = self.path(folder);
        let mut listing = if after.is_empty() {
            self.store.list(Some(&folder))
        } else {
            self.store.list_with_offset(Some(&folder), &self.path(after))
        };
        let mut found = Vec::new();
        while found.len() < max
            && let Some(object) = listing.next().await
        {
            let object = object.map_err(|error| self.failure(&error))?;
            let name = object.location.as_ref().strip_prefix(self.prefix.as_ref());
            let name = name.unwrap_or_default().trim_start_matches('/');
            if !name.starts_with(prefix) {
                break;
            }
            found.push((name.to_owned(), object.size));
        }
        Ok(found)
    }

    /// Names and sizes that continue a prefix, which may end within a name.
    pub(super) async fn list_prefix(&self, prefix: &str) -> Result<Vec<(String, u64)>> {
        let folder = prefix.rsplit_once('/').map_or("", |(folder, _)| folder);
        self.list_sizes(folder, prefix, prefix, usize::MAX).await
    }

    /// Names in a folder, at any depth.
    pub(crate) async fn list(&self, folder: &str, after: &str, max: usize) -> Result<Vec<String>> {
        let found = self.list_sizes(folder, "", after, max).await?;
        Ok(found.into_iter().map(|(name, _)| name).collect())
    }

    /// The same, with the messages of which only the spare is left.
    pub(super) async fn list_messages(
        &self,
        folder: &str,
        after: &str,
        max: usize,
    ) -> Result<Vec<String>> {
        let mut names = self.list(folder, after, max).await?;
        let after = if after.is_empty() { String::new() } else { format!("{SPARE}{after}") };
        let spares = self.list(&format!("{SPARE}{folder}"), &after, max).await?;
        names.extend(spares.iter().filter_map(|name| name.strip_prefix(SPARE)).map(str::to_owned));
        names.sort();
        names.dedup();
        names.truncate(max);
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::is_full;

    #[test]
    fn only_a_full_service_shortens_the_window() {
        for code in ["QuotaExceeded", "XMinioAdminBucketQuotaExceeded", "XMinioStorageFull"] {
            assert!(is_full("", code), "{code}");
        }
        assert!(is_full("status code: 507 Insufficient Storage", ""));
        for code in ["", "SlowDown", "AccessDenied", "InternalError"] {
            assert!(!is_full("PUT /QuotaExceeded/507: 503 Service Unavailable", code), "{code}");
        }
    }
}
