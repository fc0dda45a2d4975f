//! Sends commands and queries to the group that owns their key, and follows a range that moves.

use super::RangeState;
use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use lakeport_env::{Backoff, Retries};
use lakeport_metadata::control::Bucket;
use lakeport_metadata::ranges::{self, Origin, RangeMap};
use lakeport_metadata::{Freshness, MetadataClient, MetadataError, Plane};
use lakeport_proto::index::{self, Reason, answer, command, outcome, query};
use lakeport_types::{BucketId, IndexGroupId, WriteId};
use std::sync::Arc;
use std::time::Duration;

/// How a request waits for a frozen range. The pauses add up to 30 seconds.
const WAIT: Backoff =
    Backoff::doubling(Duration::from_millis(5), Duration::from_millis(500)).attempts(67);

#[derive(Clone, Copy)]
pub(crate) enum Via<'a> {
    /// By its key. One without a key goes to the bucket's home.
    Key,
    /// As `Key`, for a copy that reads this source in the same group. Refused with `SourceGone` if it is in another.
    KeyWithSource(&'a BucketHandle, &'a str),
    /// As `Key`, with the body of a version that was looked up in another range.
    KeySharing,
    /// To this group, once.
    Group(IndexGroupId),
}

/// One request's view of a bucket's ranges.
struct Route<'a> {
    client: &'a dyn MetadataClient,
    state: Option<&'a RangeState>,
    name: &'a str,
    id: BucketId,
    home: IndexGroupId,
    map: Option<Arc<RangeMap>>,
    retries: Retries,
}

impl Route<'_> {
    fn group_of(&self, key: &str) -> IndexGroupId {
        self.map.as_ref().map_or(self.home, |map| map.group_of(key))
    }

    /// Reads the map again. Returns whether it has changed.
    async fn refresh(&mut self) -> Result<bool, MetadataError> {
        let view = self.client.control(Freshness::Linearizable).await?;
        let map = match view.bucket(self.name)?.filter(|row| row.id == self.id) {
            Some(row) => view.range_map(&row)?,
            // The home group says that the bucket is gone.
            None => return Ok(self.map.take().is_some()),
        };
        let before = self.map.as_ref().map_or(0, |map| map.epoch);
        let has_changed = map.epoch != before;
        self.map = Some(match self.state {
            Some(state) => state.learn(map),
            None => Arc::new(map),
        });
        Ok(has_changed)
    }

    /// Prepares the next attempt after a group has refused one.
    async fn follow(&mut self) -> Result<(), MetadataError> {
        let Some(pause) = self.retries.next_pause() else {
            return Err(MetadataError::Unavailable {
                plane: Plane::Index(self.home),
                reason: "a key range of the bucket is moving; see `lakeport admin range list`",
            });
        };
        if !self.refresh().await? {
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    /// Without a key the query is a listing, which may span ranges.
    async fn query(
        &mut self,
        key: Option<&str>,
        ask: &query::Kind,
    ) -> Result<(IndexGroupId, answer::Kind), MetadataError> {
        loop {
            let group = key.map_or(self.home, |key| self.group_of(key));
            let answer = match self.map.as_deref().filter(|_| key.is_none()) {
                Some(map) => Box::pin(ranges::list(self.client, map, ask.clone())).await?,
                None => self.client.query_index(group, ask.clone()).await?,
            };
            if !is_stale(&answer) {
                return Ok((group, answer));
            }
            Box::pin(self.follow()).await?;
        }
    }

    /// Brings a group's copy of the settings up to date, and tells it how much of the quota the other groups use.
    async fn prepare(
        &self,
        needs_settings: bool,
        quota: Option<(IndexGroupId, u64)>,
    ) -> Result<(), MetadataError> {
        let Some(map) = &self.map else {
            return Ok(());
        };
        let prepared = async {
            if needs_settings {
                ranges::sync_settings(self.client, map).await?;
            }
            match quota {
                Some((group, size)) => ranges::prepare_quota(self.client, map, group, size).await,
                None => Ok(()),
            }
        };
        // Whatever became of these steps, the caller's command was not proposed.
        prepared.await.map_err(|error| {
            tracing::debug!(bucket = self.name, %error, "can't prepare a write to a key range");
            MetadataError::Unavailable {
                plane: Plane::Index(self.home),
                reason: "another index group with the bucket's settings or usage does not respond",
            }
        })
    }
}

/// Sends a query about one key to the group that owns it, for callers without an [`Engine`]. Fails
/// if the group is unavailable, or the range stays frozen.
pub async fn query_by_key(
    client: &dyn MetadataClient,
    bucket: &Bucket,
    key: &str,
    ask: &query::Kind,
) -> Result<answer::Kind, MetadataError> {
    let mut route = Route {
        client,
        state: None,
        name: &bucket.name,
        id: bucket.id,
        home: bucket.index_group,
        map: None,
        retries: WAIT.start(),
    };
    if bucket.range_epoch > 0 {
        route.refresh().await?;
    }
    Ok(route.query(Some(key), ask).await?.1)
}

impl Engine {
    fn route<'a>(&'a self, bucket: &'a BucketHandle) -> Route<'a> {
        Route {
            client: self.metadata(),
            state: Some(self.ranges()),
            name: bucket.name.as_str(),
            id: bucket.id,
            home: bucket.group,
            map: self.ranges().map(bucket.id),
            retries: WAIT.start(),
        }
    }

    /// The index group that owns a key, as last seen.
    pub fn group_of(&self, bucket: &BucketHandle, key: &str) -> IndexGroupId {
        self.route(bucket).group_of(key)
    }

    /// Whether keys of the bucket are or were in several index groups, as last seen.
    pub fn has_ranges(&self, bucket: &BucketHandle) -> bool {
        self.ranges().map(bucket.id).is_some()
    }

    /// The current ranges of a bucket. Linearizable.
    pub async fn range_map(&self, bucket: &BucketHandle) -> Result<Arc<RangeMap>, Error> {
        let mut route = self.route(bucket);
        route.refresh().await?;
        route.map.ok_or_else(|| Error::NoSuchBucket { bucket: bucket.name.to_string() })
    }

    /// Asks about one key. Also returns the group that answered.
    pub(crate) async fn query_key(
        &self,
        bucket: &BucketHandle,
        key: &str,
        ask: &query::Kind,
    ) -> Result<(IndexGroupId, answer::Kind), MetadataError> {
        self.route(bucket).query(Some(key), ask).await
    }

    /// Asks for a page of objects, versions or uploads.
    pub(crate) async fn query_listing(
        &self,
        bucket: &BucketHandle,
        ask: &query::Kind,
    ) -> Result<answer::Kind, MetadataError> {
        Ok(self.route(bucket).query(None, ask).await?.1)
    }

    /// Proposes a command. It is repeated only after a refusal, so it is never applied twice. A refusal comes back as a value.
    ///
    /// Sets `is_handed_over` once a new write may have a holder in its home group whatever the outcome is: from then on only
    /// garbage collection may delete its shards.
    pub(crate) async fn propose_routed(
        &self,
        bucket: &BucketHandle,
        via: Via<'_>,
        make: impl Fn(u64) -> command::Kind,
        is_handed_over: &mut bool,
    ) -> Result<outcome::Kind, MetadataError> {
        let client = self.metadata();
        let mut route = self.route(bucket);
        let mut needs_settings = false;
        loop {
            let command = make(bucket.range_epoch);
            let (key, group) = match (via, key_of(&command)) {
                (Via::Group(group), _) => return client.propose_index(group, command).await,
                (_, None) => return client.propose_index(bucket.group, command).await,
                (_, Some(key)) => (key, route.group_of(key)),
            };
            if let Via::KeyWithSource(source, key) = via
                && self.group_of(source, key) != group
            {
                return Ok(outcome::Kind::Refused(index::Refused {
                    reason: Reason::SourceGone.into(),
                    detail: "the source is in another index group".to_owned(),
                }));
            }
            self.ranges().load.record(&bucket.name, key);
            if route.map.is_some() {
                let now = self.clock().monotonic();
                if route.retries.n_failed() == 0
                    && let Some(delay) = self.ranges().throttles.delay(bucket.id, key, now)
                {
                    Box::pin(tokio::time::sleep(delay)).await;
                }
                let quota =
                    growth_of(&command, bucket.settings.quota_bytes).map(|size| (group, size));
                Box::pin(route.prepare(needs_settings, quota)).await?;
            }
            *is_handed_over |= new_write_of(&command).is_some_and(|write| write.group != group);
            let origin = match via {
                // A lookup names the home of a part set, unless that is the home of the bucket.
                Via::KeySharing => Some(Origin::Copy(bucket.group)),
                _ => is_handed_over.then_some(Origin::NewWrite),
            };
            let outcome = match origin {
                Some(origin) => {
                    Box::pin(ranges::commit_shared(client, group, command, origin)).await?
                }
                None => client.propose_index(group, command).await?,
            };
            match &outcome {
                outcome::Kind::Refused(refused) if refused.reason() == Reason::StaleRange => {}
                outcome::Kind::Refused(refused) if refused.reason() == Reason::StaleRevision => {
                    needs_settings = true;
                }
                _ => return Ok(outcome),
            }
            if let Via::KeyWithSource(source, _) = via {
                Box::pin(self.route(source).refresh()).await?;
            }
            Box::pin(route.follow()).await?;
        }
    }
}

fn is_stale(answer: &answer::Kind) -> bool {
    matches!(answer, answer::Kind::Missing(missing) if missing.reason() == Reason::StaleRange)
}

fn key_of(command: &command::Kind) -> Option<&str> {
    use command::Kind;
    let key = match command {
        Kind::CommitVersion(c) => &c.key,
        Kind::DeleteObject(c) => &c.key,
        Kind::SetTags(c) => &c.key,
        Kind::CopyVersion(c) => &c.key,
        Kind::SetObjectLock(c) => &c.key,
        Kind::CreateUpload(c) => &c.key,
        Kind::CommitPart(c) => &c.key,
        Kind::CompleteUpload(c) => &c.key,
        Kind::AbortUpload(c) => &c.key,
        Kind::CopyPart(c) => &c.key,
        Kind::ReplicateChange(c) => &c.key,
        Kind::ReleaseRetained(c) => &c.key,
        _ => return None,
    };
    Some(key.as_str())
}

/// The write whose shards a command commits.
fn new_write_of(command: &command::Kind) -> Option<WriteId> {
    let striped = match command {
        command::Kind::CommitVersion(c) => match c.object.as_ref()?.body.as_ref()?.kind.as_ref()? {
            index::body::Kind::Striped(striped) => striped,
            _ => return None,
        },
        command::Kind::CommitPart(c) => match c.part.as_ref()?.body.as_ref()? {
            index::part::Body::Striped(striped) => striped,
            index::part::Body::Inline(_) => return None,
        },
        _ => return None,
    };
    WriteId::from_bytes(&striped.write_id)
}

/// How many bytes a command may add, if it counts against a quota. The whole quota if only the group knows.
fn growth_of(command: &command::Kind, quota_bytes: u64) -> Option<u64> {
    let size = match command {
        command::Kind::CommitVersion(c) if c.exemption() == index::Exemption::None => {
            c.object.as_ref()?.size
        }
        command::Kind::CopyVersion(_) | command::Kind::CompleteUpload(_) => quota_bytes,
        _ => 0,
    };
    (quota_bytes > 0 && size > 0).then_some(size)
}
