use super::choose::{self, Chosen, Known};
use super::flush::{self, Flushed};
use super::hold::Hold;
use super::source::Source;
use super::stripe_writer::StripeWriter;
use crate::body::BodyStream;
use crate::checks::BodyChecks;
use crate::cluster_map::Group;
use crate::digest::{Digester, Digests};
use crate::encryption::Encryptor;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::INLINE_MAX;
use crate::object_info::to_algorithm;
use crate::stripe_buffer::SLOW_AFTER;
use crate::stripes::{Stripes, all_bits};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use lakeport_checksum::s3::Algorithm;
use lakeport_env::{Backoff, Mutant};
use lakeport_kms::Key;
use lakeport_metadata::Freshness;
use lakeport_metadata::index::limits::stored_size;
use lakeport_proto::index;
use lakeport_types::IndexGroupId;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a write waits for drives of other nodes to be well, or known to be down: a node that is lost is
/// recorded as down within 3 seconds, one that is only slow after 5.
const DRIVES_WAIT: Backoff =
    Backoff::constant(Duration::from_millis(100)).within(Duration::from_secs(8));

pub(crate) struct BodySpec<'a> {
    /// The index group that will reference it.
    pub(crate) home: IndexGroupId,
    /// Size announced by the client.
    pub(crate) size: Option<u64>,
    pub(crate) limit: u64,
    pub(crate) storage_class: &'a str,
    pub(crate) checks: BodyChecks,
    /// Encrypts it.
    pub(crate) key: Option<Key>,
}

/// A body that was received whole, checked and made durable, and that nobody can see yet.
pub(crate) struct Received {
    pub(crate) size: u64,
    /// The [`crate::EtagHash`] of the body.
    pub(crate) hash: [u8; 16],
    pub(crate) crc64nvme: u64,
    /// Those that are stored with the object.
    pub(crate) checksums: Vec<index::Checksum>,
    pub(crate) bytes: StoredBytes,
    /// Empty if it is not encrypted.
    pub(crate) salt: Bytes,
}

pub(crate) enum StoredBytes {
    /// In hand, small enough for its record.
    Inline(Bytes),
    /// On drives, until the hold is settled.
    Striped(Stripes, Hold),
}

impl Engine {
    /// Receives a body to its end, checks it and stores it. After an error nothing becomes visible,
    /// and what was written is deleted or collected as an orphan.
    ///
    /// # Durability
    /// When `Ok`, a striped body is flushed on a write quorum of its drives. Nothing refers to it
    /// until a record is committed; a dropped hold gives the bytes back.
    pub(crate) fn receive<'a>(
        &'a self,
        spec: BodySpec<'a>,
        body: BodyStream,
    ) -> BoxFuture<'a, Result<Received, Error>> {
        self.receive_sized(spec.size, spec, body)
    }

    /// The same. Without a `required` size, the body may be shorter than announced.
    pub(crate) fn receive_sized<'a>(
        &'a self,
        required: Option<u64>,
        spec: BodySpec<'a>,
        body: BodyStream,
    ) -> BoxFuture<'a, Result<Received, Error>> {
        Box::pin(async move {
            if spec.size.is_some_and(|size| size > spec.limit) {
                return Err(Error::TooLarge { limit: spec.limit });
            }
            let stored = spec.checks.stored();
            let mut digester =
                Digester::new(self.md5_queue(), spec.checks.etag_hash, &spec.checks.algorithms());
            let mut source = Source::new(body, required, spec.limit, self.settings().body_idle);
            let (head, ended) = read_head(&mut source).await?;
            let salt = spec.key.as_ref().map(|_| self.new_salt()).unwrap_or_default();
            if ended {
                digester.push(head.clone()).await?;
                let digests = digester.finish().await?;
                verify(spec.checks, &digests)?;
                let size = source.received();
                let bytes = match &spec.key {
                    Some(key) => Encryptor::new(key, &salt).encrypt(&head),
                    None => head,
                };
                return received(size, &digests, &stored, StoredBytes::Inline(bytes), salt);
            }
            self.receive_striped(spec, source, head, digester, &stored, salt).await
        })
    }

    /// A placement group for a write. What is known of the drives of other nodes is a moment old: when too
    /// few of them seem well they are asked, for as long as an election may take.
    async fn choose_group(&self, class: &str) -> Result<Chosen, Error> {
        let shards = self.shards();
        let mut retries = DRIVES_WAIT.start();
        loop {
            let map = self.map(Freshness::Confirmed).await?;
            let known = Known { map: &map, drives: &*shards, slow: self.slow_writes() };
            match choose::choose(known, class, self.random()) {
                Err(Error::Unavailable { .. })
                    if shards.refresh().await && retries.wait().await => {}
                Err(refusal @ (Error::Unavailable { .. } | Error::OutOfSpace)) => {
                    metrics::counter!("lakeport_object_write_quorum_lost_total").increment(1);
                    return Err(refusal);
                }
                chosen => return chosen,
            }
        }
    }

    /// When drives fell silent under a write, fewer shards than its quorum are flushed. They are enough as soon
    /// as those drives are known to be down or full: the promise counts from there.
    async fn await_quorum(&self, group: &Group, written: &Flushed) -> Result<(), Error> {
        let flushed = written.bits.count_ones();
        let mut quorum = group.write_quorum;
        let mut retries = DRIVES_WAIT.start();
        while flushed < u32::from(quorum) {
            if !retries.wait().await {
                let flushed = u8::try_from(flushed).unwrap_or(u8::MAX);
                let why = written.last_failure.as_ref();
                return Err(flush::no_quorum(flushed, quorum, why));
            }
            let map = self.map(Freshness::Confirmed).await?;
            let full = choose::full_positions(&*self.shards(), group) & !written.bits;
            if let Some(known) = map.placement_groups.get(&group.id) {
                quorum = map.write_quorum(known, full);
            }
        }
        Ok(())
    }

    /// Learns which drives the write had to wait for: the next ones do without them.
    fn learn_of_drives(&self, group: &Group, written: &Flushed, began: Instant) {
        let apart = self.settings().straggler_wait;
        for (shard, position) in group.positions.iter().enumerate() {
            let is_in = |bits: u32| bits & (1 << shard) != 0;
            let late = is_in(written.late);
            if late || is_in(written.timely) {
                self.slow_writes().learn(position.drive, began, late, apart);
            }
        }
    }

    async fn receive_striped(
        &self,
        spec: BodySpec<'_>,
        mut source: Source,
        head: Bytes,
        mut digester: Digester,
        stored: &[Algorithm],
        salt: Bytes,
    ) -> Result<Received, Error> {
        let mut encryptor = spec.key.as_ref().map(|key| Box::new(Encryptor::new(key, &salt)));
        let size = spec.size.map(|size| stored_size(size, encryptor.is_some()));
        let chosen = self.choose_group(spec.storage_class).await?;
        let group = Arc::clone(&chosen.group);
        let lease = self.write_ids().next(spec.home).await?;
        let write = lease.id();
        let mut writer = StripeWriter::new(self, &chosen, write, size);
        let hold = Hold::new(self.shards(), lease, writer.targets());

        let mut next = Some(head);
        while let Some(bytes) = next {
            digester.push(bytes.clone()).await?;
            let mut plain = &bytes[..];
            match &mut encryptor {
                Some(encryptor) => {
                    while let Some(block) = encryptor.next_block(&mut plain) {
                        writer.push(block).await?;
                    }
                }
                None => writer.push(plain).await?,
            }
            drop(bytes);
            next = next_piece(&mut source, &mut writer, &mut digester).await?;
        }
        let digests = digester.finish().await?;
        verify(spec.checks, &digests)?;
        if let Some(encryptor) = encryptor {
            let last = encryptor.finish();
            writer.push(&last).await?;
        }
        let began = Instant::now();
        let written = writer.finish().await?;
        self.learn_of_drives(&group, &written.flushed, began);
        self.await_quorum(&group, &written.flushed).await?;
        let flushed = if Mutant::ClaimedShards.is_on() {
            all_bits(group.geometry)
        } else {
            written.flushed.bits
        };
        let stripes = Stripes {
            write,
            group: group.id,
            group_epoch: group.epoch,
            layout: written.layout,
            flushed,
            roots_hash: written.roots_hash,
        };
        let bytes = StoredBytes::Striped(stripes, hold);
        received(source.received(), &digests, stored, bytes, salt)
    }
}

/// Waits for the client's next bytes. Meanwhile the upload holds no memory that others need.
async fn next_piece(
    source: &mut Source,
    writer: &mut StripeWriter,
    digester: &mut Digester,
) -> Result<Option<Bytes>, Error> {
    let mut next = pin!(source.next());
    loop {
        // The digester's memory is accounted for with the stripe's.
        if !writer.make_room().await? {
            digester.flush().await?;
        }
        if let Ok(next) = timeout(SLOW_AFTER, &mut next).await {
            return next;
        }
    }
}

/// Reads until the body ends or is too large for its record. Says whether it ended.
async fn read_head(source: &mut Source) -> Result<(Bytes, bool), Error> {
    let Some(first) = source.next().await? else {
        return Ok((Bytes::new(), true));
    };
    if first.len() > INLINE_MAX {
        return Ok((first, false));
    }
    let mut head = BytesMut::from(&first[..]);
    loop {
        match source.next().await? {
            None => return Ok((head.freeze(), true)),
            Some(bytes) => head.extend_from_slice(&bytes),
        }
        if head.len() > INLINE_MAX {
            return Ok((head.freeze(), false));
        }
    }
}

fn verify(checks: BodyChecks, digests: &Digests) -> Result<(), Error> {
    checks.verify(&digests.hash, |algorithm| digests.of(algorithm).map(<[u8]>::to_vec))
}

fn received(
    size: u64,
    digests: &Digests,
    stored: &[Algorithm],
    bytes: StoredBytes,
    salt: Bytes,
) -> Result<Received, Error> {
    let checksums = stored.iter().filter_map(|algorithm| {
        Some(index::Checksum {
            algorithm: to_algorithm(*algorithm).into(),
            value: Bytes::copy_from_slice(digests.of(*algorithm)?),
            composite_parts: 0,
        })
    });
    Ok(Received {
        size,
        hash: digests.hash,
        crc64nvme: digests
            .crc64nvme()
            .ok_or_else(|| Error::Internal { what: "CRC64NVME was not computed".to_owned() })?,
        checksums: checksums.collect(),
        bytes,
        salt,
    })
}
