//! Clients that write to every site that takes writes: objects, a Delta table, the catalog and users.

use super::contents::{Contents, Fact, REVOKED, WAREHOUSE, WAREHOUSE_ID};
use super::ledger::DELTA_LOG;
use super::site::{Process, SiteId, propose};
use super::world::World;
use anyhow::{Result, ensure};
use bytes::Bytes;
use lakeport_object::{
    BodyChecks, BucketHandle, CreateBucket, DeleteItem, DeleteRequest, GetRequest, ObjectMeta,
    Precondition, PutRequest, Versioning, body_of,
};
use lakeport_proto::control::{self, command::Kind};
use lakeport_types::{BucketName, ObjectKey};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const PLAIN: &str = "plain";
const VERSIONED: &str = "versioned";
/// It is deleted and created again.
pub(super) const SCRATCH: &str = "scratch";
/// Objects above this size are stored in shards.
const STRIPED_BYTES: u64 = 20_000;
/// More than `change_log.limit`.
const BURST: usize = 110;

pub(super) struct Client {
    world: Arc<World>,
    process: Arc<Process>,
}

/// Writes until the faults end.
pub(super) async fn work(world: Arc<World>, site: SiteId) {
    while world.is_faulty.load(Relaxed) {
        let client = Client::new(&world, site);
        let contents = client.contents();
        // A store that has never been a standby must stay empty to become one.
        if contents.is_primary
            && !contents.facts.is_empty()
            && let Err(error) = client.process.run(Box::pin(client.act())).await
        {
            world.note(format_args!("{site} fails a write: {error}"));
        }
        world.sleep_up_to(if world.one_in(10) { 6_000 } else { 800 }).await;
    }
}

fn body_of_size(size: u64) -> Result<Bytes> {
    let mut bytes = vec![0; usize::try_from(size)?];
    blake3::Hasher::new().update(&size.to_be_bytes()).finalize_xof().fill(&mut bytes);
    Ok(bytes.into())
}

impl Client {
    pub(super) fn new(world: &Arc<World>, site: SiteId) -> Self {
        Self { world: world.clone(), process: world.process(site) }
    }

    pub(super) async fn set_up(&self) -> Result<()> {
        for bucket in [WAREHOUSE, PLAIN, VERSIONED, SCRATCH] {
            self.create_bucket(bucket).await?;
        }
        self.change(Kind::CreateWarehouse(control::CreateWarehouse {
            warehouse_id: Bytes::copy_from_slice(WAREHOUSE_ID.as_bytes()),
            name: WAREHOUSE.into(),
            owner: "root".into(),
            ..Default::default()
        }))
        .await?;
        self.commit().await
    }

    /// Reads the current version of every key.
    pub(super) async fn check_bytes(&self) -> Result<()> {
        let contents = self.contents();
        for name in [WAREHOUSE, PLAIN, SCRATCH] {
            for (key, _) in contents.objects(name, "") {
                let bucket = self.bucket(name).await?;
                let request = GetRequest::new(&bucket, ObjectKey::new(key)?);
                let bytes = self.process.engine.get(&request).await?.body.collect(u64::MAX).await?;
                ensure!(bytes == body_of_size(bytes.len() as u64)?, "{name}/{key} has wrong bytes");
            }
        }
        Ok(())
    }

    async fn act(&self) -> Result<()> {
        let key = format!("key-{}", self.world.below(4));
        let bucket = self.world.pick([PLAIN, PLAIN, VERSIONED, SCRATCH]).unwrap_or(PLAIN);
        match self.world.below(200) {
            0 => {
                for _ in 0..BURST {
                    self.put(self.version(PLAIN, "hot")).await?;
                }
                Ok(())
            }
            1..8 => self.replace_bucket().await,
            8..18 => self.create_namespace().await,
            18..38 => self.grant().await,
            38..58 => self.revoke().await,
            58..88 => self.commit().await,
            88..118 => self.delete(bucket, &key).await,
            _ => self.put(self.version(bucket, &key)).await,
        }
    }

    fn contents(&self) -> Contents {
        self.world.ledger.lock().contents(self.process.metadata.site).clone()
    }

    fn acknowledge(&self, fact: Fact) {
        self.world.count("writes");
        self.world.ledger.lock().acknowledged.insert(fact);
    }

    async fn change(&self, command: Kind) -> Result<()> {
        propose(&*self.process.metadata, command).await
    }

    async fn bucket(&self, name: &str) -> Result<BucketHandle> {
        Ok(self.process.engine.bucket(&BucketName::new(name)?).await?)
    }

    async fn create_bucket(&self, name: &str) -> Result<()> {
        let request = CreateBucket {
            name: BucketName::new(name)?,
            owner: "root".into(),
            versioning: if name == VERSIONED {
                Versioning::Enabled
            } else {
                Versioning::Unversioned
            },
            tags: Vec::new(),
            object_lock: false,
        };
        self.process.engine.create_bucket(request).await?;
        Ok(())
    }

    async fn replace_bucket(&self) -> Result<()> {
        for (key, _) in self.contents().objects(SCRATCH, "") {
            self.delete(SCRATCH, key).await?;
        }
        if let Ok(bucket) = self.bucket(SCRATCH).await {
            self.process.engine.delete_bucket(&bucket.name).await?;
        }
        self.create_bucket(SCRATCH).await
    }

    fn version(&self, bucket: &str, key: &str) -> Fact {
        let size = self.world.unique() + if self.world.one_in(6) { STRIPED_BYTES } else { 0 };
        Fact::Object { bucket: bucket.into(), key: key.into(), size }
    }

    /// Records that a write is about to remove what the key has now.
    fn will_remove(&self, bucket: &str, key: &str) {
        let contents = self.contents();
        let removed =
            contents.objects(bucket, key).filter(|(own, _)| *own == key && bucket != VERSIONED);
        self.world.ledger.lock().deleted.extend(removed.map(|(_, fact)| fact.clone()));
    }

    async fn put(&self, version: Fact) -> Result<()> {
        let Fact::Object { bucket, key, size } = &version else { unreachable!("{version:?}") };
        let request = PutRequest {
            bucket: &self.bucket(bucket).await?,
            key: ObjectKey::new(key.as_str())?,
            meta: ObjectMeta::default(),
            size: Some(*size),
            precondition: Precondition::default(),
            retry: None,
            checks: BodyChecks::default(),
        };
        self.will_remove(bucket, key);
        self.process.engine.put(request, body_of(body_of_size(*size)?)).await?;
        self.acknowledge(version);
        Ok(())
    }

    async fn delete(&self, bucket: &str, key: &str) -> Result<()> {
        let request = DeleteRequest {
            bucket: &self.bucket(bucket).await?,
            item: DeleteItem::new(ObjectKey::new(key)?, None),
            owner: "root".into(),
            retry: None,
        };
        self.will_remove(bucket, key);
        self.process.engine.delete(&request).await?;
        Ok(())
    }

    /// Overwrites the table, and vacuums it at once.
    pub(super) async fn commit(&self) -> Result<()> {
        let before = self.contents();
        let number = match before.objects(WAREHOUSE, DELTA_LOG).last() {
            Some((key, _)) => key[DELTA_LOG.len()..].trim_end_matches(".json").parse::<u64>()? + 1,
            None => 0,
        };
        let file = self.version(WAREHOUSE, &format!("orders/part-{}.parquet", self.world.unique()));
        let commit = self.version(WAREHOUSE, &format!("{DELTA_LOG}{number:020}.json"));
        self.world.ledger.lock().files.insert(commit.clone(), file.clone());
        self.put(file).await?;
        self.put(commit).await?;
        for (key, _) in before.objects(WAREHOUSE, "orders/part-") {
            self.delete(WAREHOUSE, key).await?;
        }
        Ok(())
    }

    async fn create_namespace(&self) -> Result<()> {
        let name = format!("space{:05}", self.world.unique());
        self.change(Kind::CreateNamespace(control::CreateNamespace {
            warehouse_id: Bytes::copy_from_slice(WAREHOUSE_ID.as_bytes()),
            levels: vec![name.clone()],
            ..Default::default()
        }))
        .await?;
        self.acknowledge(Fact::Namespace(name));
        Ok(())
    }

    async fn put_user(&self, name: &str, enabled: bool) -> Result<()> {
        let description = if enabled { "" } else { REVOKED }.into();
        let user = Some(control::UserRow {
            name: name.into(),
            enabled,
            description,
            ..Default::default()
        });
        self.change(Kind::PutUser(control::PutUser { user, based_on: None })).await
    }

    /// Deletes an object, and then creates a user who must never see it.
    async fn grant(&self) -> Result<()> {
        let name = format!("user{:05}", self.world.unique());
        let contents = self.contents();
        if let Some((key, secret)) = self.world.pick(contents.objects(PLAIN, "")) {
            self.delete(PLAIN, key).await?;
            self.world.ledger.lock().secrets.insert(name.clone(), secret.clone());
        }
        self.put_user(&name, true).await?;
        self.acknowledge(Fact::User(name));
        Ok(())
    }

    async fn revoke(&self) -> Result<()> {
        let users = self.contents().facts.into_iter().filter(|fact| matches!(fact, Fact::User(_)));
        let Some(Fact::User(name)) = self.world.pick(users) else { return Ok(()) };
        if self.world.one_in(2) {
            self.world.ledger.lock().deleted.insert(Fact::User(name.clone()));
            return self
                .change(Kind::DeleteUser(control::DeleteUser { name, based_on: None }))
                .await;
        }
        self.put_user(&name, false).await?;
        self.acknowledge(Fact::Disabled(name));
        Ok(())
    }
}
