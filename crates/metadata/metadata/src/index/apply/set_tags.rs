use super::{Step, Tx, buckets, validate, versions};
use lakeport_proto::index::SetTags;
use lakeport_proto::index::outcome::Kind as Outcome;

/// Replaces the tags of one version. Its bytes, its time and its place among the versions stay.
pub(super) fn apply(tx: &mut Tx<'_, '_>, c: SetTags) -> Step<Outcome> {
    let bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    let (slot, mut object) = versions::find_object(tx, &bucket, &c.key, &c.version_id)?;
    object.tags = c.tags;
    validate::record(&object)?;
    let committed = versions::committed(&bucket, &object);
    super::change_log::record_update(tx, &bucket, &c.key, &object);
    versions::rewrite(tx, bucket.id, &c.key, slot, object);
    Ok(Outcome::Committed(committed))
}
