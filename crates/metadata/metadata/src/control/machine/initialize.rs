use super::change::{Applied, Area, Change, Stop, done, refuse};
use super::check;
use super::placement::{Spread, check_positions};
use crate::control::keys as key;
use crate::control::limits::{DRIVES_MAX, NODES_MAX};
use lakeport_proto::control::{
    ClusterRow, DriveState, IndexGroupRow, IndexGroupState, Initialize, NodeState,
    PlacementGroupRow, PlacementGroupState, Reason, SigningKeyRow, SigningKeyState,
};
use lakeport_types::Geometry;

/// Bootstraps the cluster: the first command there is, and the only one before it is bootstrapped.
pub(super) fn initialize(change: &mut Change<'_>, command: Initialize) -> Applied {
    if change.is_bootstrapped()? {
        return Err(refuse(Reason::AlreadyBootstrapped, "the cluster is already bootstrapped"));
    }
    let cluster_id = check::id("cluster", &command.cluster_id)?;
    if command.feature_level == 0 {
        return Err(check::invalid("the feature level must be at least 1"));
    }
    let revision = change.revise(Area::Map);
    let cluster = ClusterRow {
        cluster_id: cluster_id.as_bytes().to_vec().into(),
        bootstrapped_ms: change.now_ms(),
        feature_level: command.feature_level,
    };
    change.put(&key::single(key::CLUSTER), &cluster);
    put_nodes(change, &command, revision)?;
    put_pools_and_drives(change, &command, revision)?;
    let spread = match command.nodes.len() {
        1 => Spread::OnOneNode,
        _ => Spread::OverNodes,
    };
    for group in command.placement_groups {
        let open = PlacementGroupState::PlacementGroupOpen;
        put_placement_group(change, group, open, spread, revision)?;
    }
    if command.index_groups.is_empty() {
        return Err(check::invalid("a cluster needs at least one index group"));
    }
    for group in command.index_groups {
        put_index_group(change, group, IndexGroupState::IndexGroupOpen, revision)?;
    }
    for secret in command.sealed_secrets {
        super::secrets::put_secret_row(change, &secret.name, secret.secret)?;
    }
    if command.signing_key.is_some() {
        put_first_signing_key(change, command.signing_key, revision)?;
    }
    if let Some(root) = command.root_key {
        super::access_keys::put_root_row(change, root)?;
    }
    for setting in command.settings {
        let current = setting.current.unwrap_or_default();
        super::settings::put_value(change, &setting.key, current)?;
    }
    Ok(done(revision))
}

fn put_nodes(change: &mut Change<'_>, command: &Initialize, revision: u64) -> Result<(), Stop> {
    if command.nodes.is_empty() || command.nodes.len() > NODES_MAX {
        return Err(check::invalid(format!("a cluster must have 1 to {NODES_MAX} nodes")));
    }
    for node in &command.nodes {
        let mut row = node.clone();
        check::label("the cluster address", &row.cluster_address)?;
        check::label("the API address", &row.api_address)?;
        row.zone = super::zones::valid_label(change, row.zone)?;
        row.set_state(NodeState::NodeUp);
        row.joined_ms = change.now_ms();
        row.started_ms = 0;
        row.incarnation = 0;
        row.revision = revision;
        let key = key::number64(key::NODE, row.node_id);
        if row.node_id == 0 || change.exists(&key)? {
            return Err(check::invalid("node ids must be distinct and not 0"));
        }
        if row.feature_level < command.feature_level {
            return Err(check::invalid("a node is below the cluster's feature level"));
        }
        change.put(&key, &row);
    }
    Ok(())
}

fn put_pools_and_drives(
    change: &mut Change<'_>,
    command: &Initialize,
    revision: u64,
) -> Result<(), Stop> {
    for pool in &command.pools {
        let mut row = pool.clone();
        check::label("the pool's name", &row.name)?;
        row.revision = revision;
        let key = key::number32(key::POOL, row.pool_id);
        if change.exists(&key)? {
            return Err(check::invalid("pool ids must be distinct"));
        }
        change.put(&key, &row);
    }
    if command.drives.len() > DRIVES_MAX {
        return Err(check::invalid(format!("a cluster is limited to {DRIVES_MAX} drives")));
    }
    for drive in &command.drives {
        super::zones::ensure_pool(change, drive)?;
        super::drives::put_new_drive(change, drive.clone(), DriveState::DriveOk)?;
    }
    Ok(())
}

pub(super) fn put_placement_group(
    change: &mut Change<'_>,
    mut row: PlacementGroupRow,
    state: PlacementGroupState,
    spread: Spread,
    revision: u64,
) -> Result<(), Stop> {
    let key = key::number32(key::PLACEMENT_GROUP, row.placement_group);
    let retired = key::number32(key::RETIRED_GROUP, row.placement_group);
    if change.exists(&key)? || change.exists(&retired)? {
        return Err(check::invalid("placement group ids must be distinct"));
    }
    check::present("the storage class", &row.storage_class)?;
    let small = |n: u32| u8::try_from(n).ok();
    let geometry = small(row.data).zip(small(row.parity));
    let geometry = geometry.and_then(|(k, m)| Geometry::new(k, m));
    let width = geometry.map_or(0, |g| usize::from(g.width()));
    if width == 0 || row.positions.len() != width {
        return Err(check::invalid("a placement group must have k + m positions, 1 to 16"));
    }
    row.epoch = 1;
    row.revision = revision;
    row.set_state(state);
    check_positions(change, &row, spread)?;
    change.put(&key, &row);
    Ok(())
}

pub(super) fn put_index_group(
    change: &mut Change<'_>,
    mut row: IndexGroupRow,
    state: IndexGroupState,
    revision: u64,
) -> Result<(), Stop> {
    let key = key::number32(key::INDEX_GROUP, row.index_group);
    if change.exists(&key)? {
        return Err(check::invalid("index group ids must be distinct"));
    }
    let mut voters = row.voters.clone();
    voters.sort_unstable();
    voters.dedup();
    if voters.is_empty() || voters.len() != row.voters.len() {
        return Err(check::invalid(
            "an index group needs at least one voter, and its voters must be distinct",
        ));
    }
    for voter in voters {
        if !change.exists(&key::number64(key::NODE, voter))? {
            return Err(check::invalid("a voter of an index group is not a node of the cluster"));
        }
    }
    row.n_buckets = 0;
    row.revision = revision;
    row.set_state(state);
    change.put(&key, &row);
    Ok(())
}

/// The first key may sign at once: no node could not know it.
fn put_first_signing_key(
    change: &mut Change<'_>,
    secret: Option<lakeport_proto::control::Sealed>,
    revision: u64,
) -> Result<(), Stop> {
    let secret = check::sealed("signing key", secret)?;
    change.counters.last_signing_key = 1;
    change.revise(Area::Keys);
    let row = SigningKeyRow {
        number: 1,
        secret: Some(secret),
        state: SigningKeyState::SigningKeySigning.into(),
        created_ms: change.now_ms(),
        state_since_ms: change.now_ms(),
        revision,
    };
    change.put(&key::number64(key::SIGNING_KEY, 1), &row);
    Ok(())
}
