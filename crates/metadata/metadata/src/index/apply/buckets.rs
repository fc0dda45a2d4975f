//! Buckets: create, seal, drop, settings, and the check that every other command begins with.

use super::{Step, Stop, Tx, change_log, quota, replica, retained, window};
use crate::ApplyError;
use crate::index::hosted;
use crate::index::keys::{self, table};
use crate::index::limits::{
    INITIAL_RANGE_EPOCH, MAX_BUCKET_KEYS, MAX_DOCUMENT_BYTES, MAX_DOCUMENTS, MAX_NOTIFICATION_RULES,
};
use crate::index::rows::{any_with_prefix, bucket_head, whole_bucket};
use lakeport_env::Mutant;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::set_bucket_settings::Change;
use lakeport_proto::index::{
    BucketKey, BucketRow, BucketSettings, CloseBucket, CreateBucket, Document, Done, DropBucket,
    EncryptionMode, LockConfiguration, NotificationRule, Reason, SealBucket, SetBucketSettings,
    Versioning,
};

/// What a command on a key needs to know of its bucket.
#[derive(Clone, Debug)]
pub(super) struct Bucket {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) has_usage: bool,
    pub(super) notifications: Vec<NotificationRule>,
    pub(super) versioning: Versioning,
    pub(super) object_lock: Option<LockConfiguration>,
    /// 0: none.
    pub(super) quota_bytes: u64,
    pub(super) has_window: bool,
}

/// The bucket, when this group takes writes to the key under this range epoch.
pub(super) fn open(tx: &Tx<'_, '_>, bucket_id: u64, range_epoch: u64, key: &str) -> Step<Bucket> {
    let head = existing(tx, bucket_id)?;
    let has_window = head.recovery_period_ms() > 0;
    if let Some(hosted) = hosted::read(tx.rows(), bucket_id)? {
        if !head.sealed && !Mutant::UnownedWrites.is_on() {
            super::ranges::check_writable(&hosted, key)?;
        }
        if head.range_epoch < range_epoch {
            let detail = "this group's copy of the bucket's settings is behind";
            return Err(Stop::refused(Reason::StaleRevision, detail));
        }
    } else if head.range_epoch != range_epoch {
        return Err(Stop::refused(
            Reason::StaleRange,
            format!("range epoch is {}, not {range_epoch}", head.range_epoch),
        ));
    }
    if head.sealed {
        return Err(no_such_bucket(bucket_id));
    }
    if tx.cause.is_visible() {
        replica::check_writable(tx, &head.name)?;
    }
    let settings = head.settings.unwrap_or_default();
    let versioning = Versioning::try_from(settings.versioning)
        .map_err(|_| ApplyError::corrupt_message("versioning of a bucket"))?;
    Ok(Bucket {
        id: bucket_id,
        versioning,
        name: head.name,
        has_usage: settings.has_usage(),
        notifications: settings.notifications,
        object_lock: settings.object_lock,
        quota_bytes: settings.quota_bytes,
        has_window,
    })
}

/// The bucket's row, sealed or not.
pub(super) fn existing(tx: &Tx<'_, '_>, bucket_id: u64) -> Step<BucketRow> {
    bucket_head(tx.rows(), bucket_id)?.ok_or_else(|| no_such_bucket(bucket_id))
}

pub(super) fn no_such_bucket(bucket_id: u64) -> Stop {
    Stop::refused(Reason::NoSuchBucket, format!("no bucket {bucket_id}"))
}

pub(super) fn create(tx: &mut Tx<'_, '_>, c: CreateBucket) -> Step<Outcome> {
    if c.name.is_empty() || c.name.len() > 255 {
        return Err(Stop::invalid("a bucket name has 1 to 255 bytes"));
    }
    let settings = c.settings.unwrap_or_default();
    if Versioning::try_from(settings.versioning).is_err() {
        return Err(Stop::invalid("unknown versioning state"));
    }
    check_details(&settings)?;
    if let Some(head) = bucket_head(tx.rows(), c.bucket_id)? {
        if head.sealed || head.name != c.name || head.owner != c.owner {
            return Err(Stop::refused(Reason::BucketExists, head.name));
        }
        return Ok(Outcome::Bucket(whole_bucket(tx.rows(), head)?));
    }
    let dropped = keys::of_bucket(table::DROPPED_BUCKET, c.bucket_id);
    if tx.exists(&dropped)? {
        return Err(Stop::refused(
            Reason::BucketExists,
            format!("bucket id {} was used before", c.bucket_id),
        ));
    }
    let mut head = BucketRow {
        bucket_id: c.bucket_id,
        name: c.name,
        created_ms: tx.stamp_ms,
        range_epoch: INITIAL_RANGE_EPOCH,
        revision: 1,
        settings: None,
        sealed: false,
        owner: c.owner,
        usage: None,
        window: None,
    };
    window::follow(tx, &mut head, 0, &settings);
    quota::follow(tx, c.bucket_id, &settings)?;
    Ok(Outcome::Bucket(store(tx, head, settings)))
}

/// Writes head and details; returns the whole row.
pub(super) fn store(
    tx: &mut Tx<'_, '_>,
    mut head: BucketRow,
    settings: BucketSettings,
) -> BucketRow {
    let details_key = keys::of_bucket(table::BUCKET_DETAILS, head.bucket_id);
    let details = BucketSettings {
        versioning: 0,
        object_lock: None,
        quota_bytes: 0,
        is_counted: false,
        recovery_window_ms: 0,
        notifications: Vec::new(),
        ..settings.clone()
    };
    if details == BucketSettings::default() {
        tx.delete(details_key)
    } else {
        tx.put(details_key, &details)
    }
    head.settings = Some(settings.for_commands());
    head.usage = None;
    tx.put(keys::of_bucket(table::BUCKET, head.bucket_id), &head);
    head.settings = Some(settings);
    head
}

pub(super) fn check_details(settings: &BucketSettings) -> Step<()> {
    if settings.notifications.len() > MAX_NOTIFICATION_RULES {
        return Err(Stop::invalid("too many notification rules"));
    }
    // In any other state a write would replace the null version, locked or not.
    if settings.object_lock.is_some() && settings.versioning() != Versioning::Enabled {
        return Err(Stop::refused(Reason::LockNeedsVersioning, ""));
    }
    if settings.documents.len() > MAX_DOCUMENTS {
        return Err(Stop::invalid(format!("a bucket has at most {MAX_DOCUMENTS} documents")));
    }
    let too_large = |body: &bytes::Bytes| body.len() > MAX_DOCUMENT_BYTES;
    if settings.documents.values().any(too_large) {
        return Err(Stop::invalid(format!("a document has at most {MAX_DOCUMENT_BYTES} bytes")));
    }
    let tag_bytes: usize = settings.tags.iter().map(|tag| tag.key.len() + tag.value.len()).sum();
    if tag_bytes > MAX_DOCUMENT_BYTES {
        return Err(Stop::invalid("the tags of a bucket are too large"));
    }
    Ok(())
}

/// Not proposed any more: it made the proposer abort uploads before it was known whether the bucket
/// could go. Logs may hold it.
pub(super) fn seal(tx: &mut Tx<'_, '_>, c: &SealBucket) -> Step<Outcome> {
    seal_without(tx, c.bucket_id, &[table::CURRENT, table::UPLOAD])
}

/// Seals a bucket that holds no version. The uploads in it can only be aborted from then on.
pub(super) fn close(tx: &mut Tx<'_, '_>, c: &CloseBucket) -> Step<Outcome> {
    seal_without(tx, c.bucket_id, &[table::CURRENT])
}

/// Seals a bucket unless it has rows in one of `tables`. A key with older versions has a current
/// one, so that table alone tells of versions.
fn seal_without(tx: &mut Tx<'_, '_>, bucket_id: u64, tables: &[u8]) -> Step<Outcome> {
    let mut head = existing(tx, bucket_id)?;
    if !head.sealed {
        if hosted::read(tx.rows(), bucket_id)?.is_some_and(|hosted| !hosted.is_copy) {
            return Err(Stop::refused(Reason::StaleRange, "the bucket has ranges"));
        }
        for table in tables {
            if any_with_prefix(tx.rows(), &keys::of_bucket(*table, bucket_id))? {
                return Err(Stop::refused(Reason::BucketNotEmpty, head.name));
            }
        }
        head.sealed = true;
        tx.put(keys::of_bucket(table::BUCKET, bucket_id), &head);
    }
    Ok(Outcome::Done(Done {}))
}

pub(super) fn drop(tx: &mut Tx<'_, '_>, c: &DropBucket) -> Step<Outcome> {
    let dropped = keys::of_bucket(table::DROPPED_BUCKET, c.bucket_id);
    if tx.exists(&dropped)? {
        return Ok(Outcome::Done(Done {}));
    }
    let head = existing(tx, c.bucket_id)?;
    if !head.sealed {
        return Err(Stop::refused(Reason::BucketNotEmpty, "seal the bucket first"));
    }
    // Only a closed bucket can have any. Without their rows nobody would ever let go of the parts.
    if any_with_prefix(tx.rows(), &keys::of_bucket(table::UPLOAD, c.bucket_id))? {
        return Err(Stop::refused(Reason::BucketNotEmpty, "abort its uploads first"));
    }
    for table in [table::RETAINED, table::RECOVERABLE] {
        let released = retained::release_page(tx, table, c.bucket_id)?;
        if released.objects > 0 {
            return Ok(Outcome::Retained(released));
        }
    }
    let objects =
        super::contents::forget_checksums(tx, &keys::of_bucket(table::CHECKSUM, c.bucket_id))?;
    if objects > 0 {
        return Ok(Outcome::Retained(lakeport_proto::index::Retained { objects, bytes: 0 }));
    }
    forget_usage(tx, c.bucket_id)?;
    tx.delete(keys::of_bucket(table::BUCKET, c.bucket_id));
    tx.delete(keys::of_bucket(table::BUCKET_DETAILS, c.bucket_id));
    if hosted::read(tx.rows(), c.bucket_id)?.is_some() {
        tx.delete(keys::of_bucket(table::HOSTED, c.bucket_id));
    }
    // Kept for ever, so that no late CreateBucket brings the id back.
    tx.put_raw(dropped, bytes::Bytes::new());
    Ok(Outcome::Done(Done {}))
}

pub(super) fn set_settings(tx: &mut Tx<'_, '_>, c: SetBucketSettings) -> Step<Outcome> {
    let head = existing(tx, c.bucket_id)?;
    // The keys of a deleted bucket follow the rotations of their master keys.
    let is_rewrap = head.recovery_period_ms() > 0 && matches!(c.change, Some(Change::Key(_)));
    if head.sealed && !is_rewrap {
        return Err(no_such_bucket(c.bucket_id));
    }
    if c.based_on_revision != 0 && c.based_on_revision != head.revision {
        return Err(Stop::refused(Reason::StaleRevision, format!("revision is {}", head.revision)));
    }
    // Each site wraps the keys with its own master keys, and counts for itself.
    if !matches!(c.change, Some(Change::Key(_) | Change::StartCounting(_))) {
        replica::check_writable(tx, &head.name)?;
    }
    let mut head = whole_bucket(tx.rows(), head)?;
    match hosted::read(tx.rows(), c.bucket_id)? {
        Some(hosted) if hosted.is_copy => {
            return Err(Stop::invalid("settings are changed in the bucket's home"));
        }
        // Commands carry it, so a copy that missed this change refuses those who know of it.
        Some(_) => head.range_epoch += 1,
        None => {}
    }
    let period_ms = head.recovery_period_ms();
    let mut settings = head.settings.take().unwrap_or_default();
    match c.change {
        Some(Change::Versioning(wanted)) => set_versioning(&mut settings, wanted)?,
        Some(Change::Tags(tags)) => settings.tags = tags.tags,
        Some(Change::Document(document)) => set_document(&mut settings, document)?,
        Some(Change::ObjectLock(configuration)) => settings.object_lock = Some(configuration),
        Some(Change::QuotaBytes(bytes)) => settings.quota_bytes = bytes,
        Some(Change::DefaultEncryption(default)) => {
            let is_set =
                default.mode() != EncryptionMode::Unspecified || default.blocks_sse_c.is_some();
            settings.default_encryption = is_set.then_some(default);
        }
        Some(Change::Key(key)) => put_key(&mut settings.keys, key)?,
        Some(Change::StartCounting(_)) => settings.is_counted = true,
        Some(Change::RecoveryWindowMs(ms)) => {
            settings.recovery_window_ms = ms;
            head.window.get_or_insert_default().standby_ms = 0;
        }
        Some(Change::Notifications(wanted)) => {
            let document = Document {
                name: crate::index::NOTIFICATION_DOCUMENT.to_owned(),
                body: wanted.document,
                remove: wanted.rules.is_empty(),
            };
            set_document(&mut settings, document)?;
            settings.notifications = wanted.rules;
        }
        None => return Err(Stop::invalid("no change named")),
    }
    check_details(&settings)?;
    quota::follow(tx, c.bucket_id, &settings)?;
    window::follow(tx, &mut head, period_ms, &settings);
    change_log::record_settings(tx, &head);
    head.revision += 1;
    Ok(Outcome::Bucket(store(tx, head, settings)))
}

pub(super) fn forget_usage(tx: &mut Tx<'_, '_>, bucket_id: u64) -> Step<()> {
    let row_key = keys::of_bucket(table::BUCKET_USAGE, bucket_id);
    if tx.exists(&row_key)? {
        tx.delete(row_key);
    }
    Ok(())
}

/// No command removes a key: objects would become unreadable.
fn put_key(keys: &mut Vec<BucketKey>, key: BucketKey) -> Step<()> {
    if key.id.is_empty() || key.wrapped.is_empty() {
        return Err(Stop::invalid("a bucket key is incomplete"));
    }
    let is_full = keys.len() >= MAX_BUCKET_KEYS;
    let is_alike = |known: &BucketKey| known.master_key == key.master_key;
    let is_taken = keys.iter().any(|known| is_alike(known) && !known.is_forgotten);
    match keys.iter_mut().find(|known| is_alike(known) && known.id == key.id) {
        // A rewrap that began earlier must not bring it back beside its successor.
        Some(known) => {
            known.is_forgotten |= key.is_forgotten;
            known.wrapped = key.wrapped;
        }
        None if is_taken => {}
        None if is_full => return Err(Stop::refused(Reason::TooManyKeys, "")),
        None => keys.push(key),
    }
    Ok(())
}

fn set_versioning(settings: &mut BucketSettings, wanted: i32) -> Step<()> {
    let unversioned = i32::from(Versioning::Unversioned);
    if Versioning::try_from(wanted).is_err() {
        return Err(Stop::invalid("unknown versioning state"));
    }
    if wanted == unversioned && settings.versioning != unversioned {
        return Err(Stop::invalid("a bucket that was versioned can only be suspended"));
    }
    settings.versioning = wanted;
    Ok(())
}

fn set_document(settings: &mut BucketSettings, document: Document) -> Step<()> {
    if document.name.is_empty() || document.name.len() > 255 {
        return Err(Stop::invalid("a document name has 1 to 255 bytes"));
    }
    if document.remove {
        settings.documents.remove(&document.name);
    } else {
        settings.documents.insert(document.name, document.body);
    }
    Ok(())
}
