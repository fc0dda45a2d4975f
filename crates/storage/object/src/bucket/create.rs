use super::handle::{BucketHandle, Versioning};
use super::lookup::no_such_bucket;
use crate::engine::Engine;
use crate::error::Error;
use crate::object_meta::to_tags;
use futures::future::BoxFuture;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::{control, index};
use lakeport_types::{BucketId, BucketName, IndexGroupId};
use prost::Message;

#[derive(Clone, Debug)]
pub struct CreateBucket {
    pub name: BucketName,
    pub owner: String,
    pub versioning: Versioning,
    pub tags: Vec<(String, String)>,
    /// Object Lock from the start. It implies versioning.
    pub object_lock: bool,
}

/// What an intent in control says of a bucket on its way in.
pub(super) struct Intent {
    pub(super) name: String,
    pub(super) id: BucketId,
    pub(super) group: IndexGroupId,
    pub(super) owner: String,
    pub(super) settings: index::BucketSettings,
}

impl Engine {
    /// Makes a bucket.
    ///
    /// # Durability
    /// When `Ok`, the bucket is committed in its group and in control state, and every node finds
    /// it.
    pub fn create_bucket(
        &self,
        request: CreateBucket,
    ) -> BoxFuture<'_, Result<BucketHandle, Error>> {
        Box::pin(async move {
            let mut settings = index::BucketSettings {
                versioning: request.versioning.to_row().into(),
                tags: to_tags(&request.tags),
                is_counted: true,
                ..Default::default()
            };
            if request.object_lock {
                settings.set_versioning(index::Versioning::Enabled);
                settings.object_lock = Some(index::LockConfiguration::default());
            }
            let begin = control::command::Kind::BeginCreateBucket(control::BeginCreateBucket {
                name: request.name.as_str().to_owned(),
                owner: request.owner.clone(),
                settings: settings.encode_to_vec().into(),
            });
            let row = match self.propose_bucket_change(begin.clone()).await? {
                Begun::Bucket(row) => row,
                Begun::Exists => return Err(self.exists(&request.name).await?),
                Begun::Busy => {
                    self.finish_pending(&request.name).await?;
                    match self.propose_bucket_change(begin).await? {
                        Begun::Bucket(row) => row,
                        Begun::Exists => return Err(self.exists(&request.name).await?),
                        Begun::Busy | Begun::Gone => return Err(busy(&request.name)),
                    }
                }
                Begun::Gone => return Err(busy(&request.name)),
            };
            // An intent of the same owner that was there already keeps its own settings.
            let settings = match index::BucketSettings::decode(row.settings.clone()) {
                Ok(begun) if !row.settings.is_empty() => begun,
                _ => settings,
            };
            let intent = Intent {
                name: row.name,
                id: BucketId(row.bucket_id),
                group: IndexGroupId(row.index_group),
                owner: row.owner,
                settings,
            };
            self.finish_create(&intent).await?;
            let handle = self.handle_of(&request.name, intent.id, intent.group).await?;
            handle.ok_or_else(|| no_such_bucket(&request.name))
        })
    }

    /// Raises a group's commit order to the highest of the store, if the store has webhooks. The orders are the sequencers
    /// of events, and a deleted bucket with the same name may have been in any group.
    pub async fn continue_sequencers(&self, group: IndexGroupId) -> Result<(), Error> {
        let view = self.metadata().control(Freshness::Linearizable).await?;
        let has_webhooks = view.has_event_targets().map_err(MetadataError::from)?;
        let Some(map) = view.map().map_err(MetadataError::from)?.filter(|_| has_webhooks) else {
            return Ok(());
        };
        let (mut orders, highest) =
            self.last_orders_of(map.index_groups.keys().copied().collect()).await?;
        orders.retain(|(other, _)| *other == group);
        self.raise_orders(orders, highest).await
    }

    /// The deed and the end of an intent to create. Does nothing twice.
    pub(super) async fn finish_create(&self, intent: &Intent) -> Result<(), Error> {
        if !BucketName::is_internal(&intent.name) {
            Box::pin(self.continue_sequencers(intent.group)).await?;
        }
        let create = index::command::Kind::CreateBucket(index::CreateBucket {
            bucket_id: intent.id.0,
            name: intent.name.clone(),
            settings: Some(intent.settings.clone()),
            owner: intent.owner.clone(),
        });
        match self.metadata().propose_index(intent.group, create).await? {
            index::outcome::Kind::Bucket(_) | index::outcome::Kind::Done(_) => {}
            index::outcome::Kind::Refused(refused)
                if refused.reason() == index::Reason::BucketExists => {}
            index::outcome::Kind::Refused(refused) => {
                return Err(Error::of_refusal(&refused, &intent.name));
            }
            other => return Err(Error::unexpected("Bucket", &other)),
        }
        let finish = control::command::Kind::FinishCreateBucket(control::FinishCreateBucket {
            name: intent.name.clone(),
            bucket_id: intent.id.0,
        });
        match self.propose_bucket_change(finish).await? {
            Begun::Bucket(_) => Ok(()),
            Begun::Exists | Begun::Busy | Begun::Gone => Err(Error::Unavailable {
                what: format!("bucket '{}' is being changed by another request", intent.name),
            }),
        }
    }

    pub(super) async fn propose_bucket_change(
        &self,
        command: control::command::Kind,
    ) -> Result<Begun, Error> {
        use control::{Reason, outcome::Kind};
        match self.metadata().propose_control(command).await? {
            Kind::Bucket(row) => Ok(Begun::Bucket(row)),
            Kind::Done(_) => Ok(Begun::Bucket(control::BucketRow::default())),
            Kind::Refused(refused) => match refused.reason() {
                Reason::BucketExists => Ok(Begun::Exists),
                Reason::BucketBusy | Reason::WrongState | Reason::StaleRevision => Ok(Begun::Busy),
                Reason::NoSuchBucket => Ok(Begun::Gone),
                Reason::LimitReached => Err(Error::Busy { limit: "number of buckets" }),
                Reason::NoOpenIndexGroup => Err(Error::Unavailable {
                    what: "no index group accepts new buckets".to_owned(),
                }),
                Reason::InvalidName | Reason::ReservedName | Reason::InvalidCommand => {
                    Err(Error::InvalidRequest {
                        what: "the bucket's name or settings are not valid",
                    })
                }
                Reason::InUse => Err(Error::InvalidRequest {
                    what: "the bucket is a warehouse of the catalog: remove the warehouse first",
                }),
                reason => Err(Error::Internal {
                    what: format!(
                        "the control plane rejected the request: {reason:?} {}",
                        refused.detail
                    ),
                }),
            },
            other => Err(Error::unexpected("Bucket", &other)),
        }
    }

    async fn exists(&self, name: &BucketName) -> Result<Error, Error> {
        let view = self.metadata().control(Freshness::Linearizable).await?;
        let found = view.bucket(name.as_str()).map_err(MetadataError::from)?;
        Ok(Error::BucketExists {
            bucket: name.as_str().to_owned(),
            owner: found.map(|b| b.owner).unwrap_or_default(),
        })
    }
}

/// What control says to the change of a bucket name.
pub(super) enum Begun {
    /// Done; the row as it is now, or an empty one when nothing had to change.
    Bucket(control::BucketRow),
    Exists,
    /// Another is at it.
    Busy,
    Gone,
}

pub(super) fn busy(name: &BucketName) -> Error {
    Error::Unavailable {
        what: format!(
            "bucket '{name}' is being created or deleted by another request, or one of its key ranges is moving"
        ),
    }
}
