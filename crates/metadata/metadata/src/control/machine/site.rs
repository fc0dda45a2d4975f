//! The store's role in replication, and the rows that a standby receives.

use super::change::{Applied, Area, Change, Stop, done, refuse};
use super::{buckets, change_log, check, history, sealing, secrets};
use crate::control::keys as key;
use crate::control::replicated::{PROMOTION_GAP, lane_of};
use crate::control::rows::{decode, scan};
use lakeport_proto::control::site_command::Kind;
use lakeport_proto::control::{
    BucketRow, Counters, Lane, LaneState, OpenSession, Reason, ReplicateRows, ReplicatedRow,
    SaveCheckpoint, SetSite, SetTimeline, SiteCommand, SiteRole, SiteRow, Standby, StoredTimeline,
};

/// Staged rows that one command applies: a batch of the store takes 64 MiB, with their deletion.
const COMMIT_BYTES_MAX: usize = 16 << 20;
const STAGED_PAGE: usize = 64;

pub(super) fn read_only() -> Stop {
    refuse(Reason::ReadOnly, "this store is a read-only standby")
}

pub(super) fn apply(change: &mut Change<'_>, command: SiteCommand) -> Applied {
    let mut site: SiteRow = change.lookup("site", &key::single(key::SITE))?.unwrap_or_default();
    let revision = match command.kind.ok_or_else(|| check::invalid("an empty site command"))? {
        Kind::Set(c) => set(change, &mut site, c)?,
        Kind::Open(c) => open(change, &mut site, c)?,
        Kind::Rows(c) => replicate(change, &mut site, c)?,
        Kind::Checkpoint(c) => save(change, &mut site, c)?,
        Kind::Timeline(c) => set_timeline(change, &mut site, c)?,
        Kind::Bucket(c) => {
            in_session(&mut site, Lane::Catalog, c.session)?;
            return buckets::begin_replica(change, c.bucket.unwrap_or_default());
        }
        Kind::Cursor(cursor) => return change_log::advance(change, cursor),
        Kind::RemoveCursor(name) => {
            change.delete(&key::name(key::CURSOR, &name));
            return Ok(done(change.revise_no_area()));
        }
    };
    change.put(&key::single(key::SITE), &site);
    Ok(done(revision))
}

fn state_of(site: &mut SiteRow, lane: Lane) -> &mut LaneState {
    match lane {
        Lane::Access => site.access.get_or_insert_default(),
        Lane::Catalog => site.catalog.get_or_insert_default(),
    }
}

fn timeline_of(site: &mut SiteRow, lane: Lane) -> &mut Option<StoredTimeline> {
    match lane {
        Lane::Access => &mut site.access_timeline,
        Lane::Catalog => &mut site.catalog_timeline,
    }
}

fn version_of(timeline: Option<&StoredTimeline>) -> u64 {
    timeline.map_or(0, |timeline| timeline.version)
}

fn set_timeline(change: &mut Change<'_>, site: &mut SiteRow, c: SetTimeline) -> Result<u64, Stop> {
    let is_same_role = site.revision == c.site_revision;
    let stored = timeline_of(site, c.lane());
    if !is_same_role || version_of(c.timeline.as_ref()) != version_of(stored.as_ref()) + 1 {
        return Err(refuse(Reason::StaleRevision, "the store's role or timeline has just changed"));
    }
    *stored = c.timeline;
    Ok(change.revise_no_area())
}

fn in_session(site: &mut SiteRow, lane: Lane, session: u64) -> Result<&mut LaneState, Stop> {
    let state = Some(state_of(site, lane)).filter(|state| session != 0 && state.session == session);
    state.ok_or_else(|| refuse(Reason::StaleRevision, "the replication session has ended"))
}

fn set(change: &mut Change<'_>, site: &mut SiteRow, c: SetSite) -> Result<u64, Stop> {
    let mut wanted = c.row.unwrap_or_default();
    if wanted.revision != site.revision {
        return Err(refuse(Reason::StaleRevision, "the store's role has just changed"));
    }
    if wanted.role() == SiteRole::Standby && wanted.family != site.family {
        check_empty(change)?;
        // Its own buckets go on counting below those of the family.
        wanted.bucket_offset = change.counters.last_bucket_id + PROMOTION_GAP;
    }
    if (site.role(), wanted.role()) == (SiteRole::Standby, SiteRole::Primary) {
        let buckets = change.all::<BucketRow>("bucket", key::BUCKET)?;
        let gap = (site.epoch + 1) * PROMOTION_GAP;
        let counters = &mut change.counters;
        let floor = counters.last_bucket_id.max(site.bucket_offset);
        counters.last_bucket_id =
            buckets.iter().fold(floor, |id, bucket| id.max(bucket.bucket_id)) + gap;
        counters.revision += gap;
    }
    change.counters.revision = change.counters.revision.max(c.revision_floor);
    wanted.revision = change.revise(Area::Sharing);
    wanted.since_ms = change.now_ms();
    change.counters.log.get_or_insert_default();
    change.counters.standby = match wanted.role() {
        SiteRole::Primary => None,
        SiteRole::Standby if !c.is_current => Some(Standby::default()),
        role => Some(Standby {
            is_draining: role == SiteRole::Draining,
            is_consistent: true,
            heard_ms: wanted.since_ms,
            data_revision: wanted.revision,
        }),
    };
    history::begin(change)?;
    if (site.role(), wanted.role()) == (SiteRole::Standby, SiteRole::Primary) && !c.is_current {
        history::fork(change);
    }
    for secret in c.secrets {
        secrets::put_sealed_secret(change, secret)?;
    }
    // A timeline may have advanced since the proposer read the row.
    for lane in [Lane::Access, Lane::Catalog] {
        let stored = timeline_of(site, lane).take();
        let wanted = timeline_of(&mut wanted, lane);
        if version_of(stored.as_ref()) >= version_of(wanted.as_ref()) {
            *wanted = stored;
        }
    }
    *site = wanted;
    for lane in [Lane::Access, Lane::Catalog] {
        state_of(site, lane).session = 0;
    }
    Ok(site.revision)
}

/// Replication replaces all of these.
fn check_empty(change: &Change<'_>) -> Result<(), Stop> {
    let buckets = change.all::<BucketRow>("bucket", key::BUCKET)?;
    let n_buckets = buckets
        .iter()
        .filter(|bucket| !lakeport_types::BucketName::is_internal(&bucket.name))
        .count();
    let counters = &change.counters;
    let found = [
        ("buckets", n_buckets as u64),
        ("users", counters.n_users),
        ("groups", counters.n_groups),
        ("policies", counters.n_policies),
        ("shares", counters.n_shares),
        ("recipients", counters.n_recipients),
        ("identity providers", change.count(&[key::IDENTITY_PROVIDER], usize::MAX)? as u64),
    ];
    let found: Vec<_> =
        found.iter().filter(|(_, n)| *n > 0).map(|(what, n)| format!("{what}: {n}")).collect();
    if found.is_empty() { Ok(()) } else { Err(refuse(Reason::NotEmpty, found.join(", "))) }
}

/// Returns 0 while rows that an earlier session staged are left to discard.
fn open(change: &mut Change<'_>, site: &mut SiteRow, c: OpenSession) -> Result<u64, Stop> {
    if site.role() != SiteRole::Standby || site.revision != c.site_revision {
        return Err(refuse(Reason::StaleRevision, "the store's role has just changed"));
    }
    let session = change.revise_no_area();
    state_of(site, c.lane()).session = session;
    let (_, is_all) = take_staged(change, c.lane())?;
    Ok(if is_all { session } else { 0 })
}

fn staged_prefix(lane: Lane) -> [u8; 2] {
    [key::STAGED_ROW, u8::from(lane == Lane::Catalog)]
}

/// Removes staged rows and returns them, with whether that was all.
fn take_staged(change: &mut Change<'_>, lane: Lane) -> Result<(Vec<ReplicatedRow>, bool), Stop> {
    let mut rows = Vec::<ReplicatedRow>::new();
    let mut bytes = 0;
    loop {
        let after = rows.last().map(|row| &row.key[..]);
        let page = scan(change.rows(), &staged_prefix(lane), after, STAGED_PAGE)?;
        if page.is_empty() {
            return Ok((rows, true));
        }
        for (row_key, value) in page {
            if bytes >= COMMIT_BYTES_MAX {
                return Ok((rows, false));
            }
            bytes += row_key.len() + value.len();
            rows.push(decode("staged row", &row_key, value)?);
            change.delete(&row_key);
        }
    }
}

fn replicate(change: &mut Change<'_>, site: &mut SiteRow, c: ReplicateRows) -> Result<u64, Stop> {
    let lane = c.lane();
    let wanted = c.state.unwrap_or_default();
    let state = in_session(site, lane, wanted.session)?;
    sealing::check_key(change, &c.sealing_key)?;
    if c.rows.iter().any(|row| lane_of(&row.key) != Some(lane)) {
        return Err(check::invalid("a row is not of this lane"));
    }
    let Some(primary) = c.commit else {
        for row in &c.rows {
            change.put(&[&staged_prefix(lane)[..], &row.key].concat(), row);
        }
        return Ok(change.revise_no_area());
    };
    // Rows keep the primary's revisions, and later ones must be higher.
    change.counters.revision = change.counters.revision.max(primary.revision);
    let (staged, is_all) = take_staged(change, lane)?;
    for row in staged.into_iter().chain(c.rows) {
        change.revise(area_of(&row.key));
        match row.value {
            Some(value) => change.put_raw(&row.key, &value),
            None => change.delete(&row.key),
        }
    }
    take_counters(&mut change.counters, &primary, lane);
    let now_ms = change.now_ms();
    let revision = change.revise_no_area();
    let standby = change.counters.standby.get_or_insert_default();
    match lane {
        Lane::Access => standby.heard_ms = if is_all { now_ms } else { 0 },
        Lane::Catalog => standby.is_consistent &= is_all,
    }
    *state = wanted;
    if !is_all {
        state.source.clear();
    }
    Ok(if is_all { revision } else { 0 })
}

fn area_of(row_key: &[u8]) -> Area {
    match row_key[0] {
        key::SETTING => Area::Settings,
        ..key::USER => Area::Keys,
        key::USER..key::BUCKET => Area::Iam,
        key::BUCKET..key::SHARE => Area::Buckets,
        key::SHARE..key::WAREHOUSE => Area::Sharing,
        _ => Area::Catalog,
    }
}

fn take_counters(own: &mut Counters, primary: &Counters, lane: Lane) {
    *own = match lane {
        Lane::Access => Counters {
            last_signing_key: primary.last_signing_key,
            n_users: primary.n_users,
            n_groups: primary.n_groups,
            n_policies: primary.n_policies,
            n_access_keys: primary.n_access_keys,
            n_shares: primary.n_shares,
            n_shared_tables: primary.n_shared_tables,
            n_recipients: primary.n_recipients,
            n_tokens: primary.n_tokens,
            share_history: primary.share_history,
            ..*own
        },
        Lane::Catalog => Counters {
            n_warehouses: primary.n_warehouses,
            n_namespaces: primary.n_namespaces,
            n_entries: primary.n_entries,
            n_delta_versions: primary.n_delta_versions,
            dropped_table_bytes: primary.dropped_table_bytes,
            last_drop_revision: primary.last_drop_revision,
            first_unused_version: primary.first_unused_version,
            n_retained_tables: primary.n_retained_tables,
            ..*own
        },
    };
}

fn save(change: &mut Change<'_>, site: &mut SiteRow, c: SaveCheckpoint) -> Result<u64, Stop> {
    in_session(site, Lane::Catalog, c.session)?;
    site.checkpoint = c.checkpoint;
    let standby = change.counters.standby.get_or_insert_default();
    (standby.is_consistent, standby.data_revision) = (c.is_consistent, c.data_revision);
    Ok(change.revise_no_area())
}
