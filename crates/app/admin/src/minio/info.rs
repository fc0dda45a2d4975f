//! `mc admin info`, and the usage that `mc stat` shows for a bucket.

use super::Error;
use crate::json::print_time;
use crate::router::Admin;
use crate::{bucket_usage, drives, nodes};
use axum::Json;
use axum::extract::State;
use lakeport_admin_api::{BucketUsage, Drive, DriveState, NodeState};
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::Freshness;
use lakeport_types::NodeId;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Buckets whose usage one call reads: MinIO's API has no paging.
const BUCKETS_MAX: usize = 10_000;

fn is_online(drive: &Drive) -> bool {
    matches!(drive.state, DriveState::Ok | DriveState::Draining) && drive.free_bytes.is_some()
}

fn used(drive: &Drive) -> u64 {
    drive.free_bytes.map_or(0, |free| drive.capacity_bytes.saturating_sub(free))
}

/// `mc` adds up the drives, so those on one file system each get an equal part of it.
fn divide_shared_space(drives: &mut [Drive]) {
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for name in drives.iter().filter_map(|drive| drive.file_system.clone()) {
        *counts.entry(name).or_default() += 1;
    }
    for drive in drives {
        let n = drive.file_system.as_ref().map_or(1, |name| counts[name]);
        drive.capacity_bytes /= n;
        drive.free_bytes = drive.free_bytes.map(|free| free / n);
    }
}

fn to_json(drive: &Drive) -> Value {
    json!({
        "endpoint": drive.path,
        "path": drive.path,
        "uuid": drive.id,
        "state": if is_online(drive) { "ok" } else { "offline" },
        "totalspace": drive.capacity_bytes,
        "usedspace": used(drive),
        "availspace": drive.free_bytes.unwrap_or(0),
    })
}

pub(super) async fn get(State(admin): State<Admin>, caller: Caller) -> Result<Json<Value>, Error> {
    caller.authorize(&Resource::Server).await?;
    let map = admin.map().await?;
    let mut nodes = nodes::describe_with_versions(&admin, &map).await;
    let mut drives = drives::describe(&admin, &map);
    nodes.retain(|node| node.state != NodeState::Removed);
    drives.retain(|drive| !matches!(drive.state, DriveState::Replaced | DriveState::Removed));
    drives.retain(|drive| !drive.witness);
    divide_shared_space(&mut drives);
    let endpoint = |address: &str| address.rsplit("://").next().unwrap_or_default().to_owned();
    let state = |state: &NodeState| {
        if *state == NodeState::Ok { "online" } else { "offline" }
    };
    let network: Value =
        nodes.iter().map(|node| (endpoint(&node.api_address), state(&node.state))).collect();
    let now = admin.gateway.clock().wall().secs();
    let servers = nodes.iter().map(|node| {
        json!({
            "endpoint": endpoint(&node.api_address),
            "state": state(&node.state),
            "uptime": map.nodes.get(&NodeId(node.id)).map(|node| now.saturating_sub(node.started.secs())),
            "version": format!("Lakeport {}", node.version.as_deref().unwrap_or("unknown")),
            "commitID": node.commit.as_deref().unwrap_or_default(),
            "network": network,
            "drives": drives.iter().filter(|drive| drive.node == node.id).map(to_json).collect::<Value>(),
        })
    });
    let servers: Value = servers.collect();
    let total = total(&admin, drives.iter().map(used).sum()).await?;
    let view = admin.control(Freshness::Confirmed).await?;
    let n_buckets = view.n_user_buckets()?;
    let n_online = drives.iter().filter(|drive| is_online(drive)).count();
    let parity =
        map.placement_groups.values().rfind(|group| group.open).map(|group| group.geometry.parity);
    Ok(Json(json!({
        "mode": "online",
        "deploymentID": map.cluster.id.to_string(),
        "buckets": { "count": n_buckets },
        "objects": { "count": total.objects },
        "versions": { "count": total.versions },
        "deletemarkers": { "count": total.delete_markers },
        "usage": { "size": total.bytes },
        "backend": { "backendType": "Erasure", "onlineDisks": n_online, "offlineDisks": drives.len() - n_online, "standardSCParity": parity },
        "servers": servers,
    })))
}

fn sum(buckets: &[BucketUsage]) -> BucketUsage {
    let mut sum = BucketUsage::default();
    for bucket in buckets {
        sum.bytes += bucket.bytes;
        sum.objects += bucket.objects;
        sum.versions += bucket.versions;
        sum.delete_markers += bucket.delete_markers;
    }
    sum
}

/// The sum of all buckets. Where that is not known, the used space of the drives and the number of versions.
async fn total(admin: &Admin, on_drives: u64) -> Result<BucketUsage, Error> {
    let page = bucket_usage::page(admin, None, None, BUCKETS_MAX).await?;
    if page.next.is_none() && page.buckets.iter().all(|bucket| bucket.complete) {
        return Ok(sum(&page.buckets));
    }
    let mut n_versions = 0u64;
    for group in admin.map().await?.index_groups.keys() {
        n_versions += admin.engine.n_objects(*group).await?;
    }
    Ok(BucketUsage {
        bytes: on_drives,
        objects: n_versions.saturating_sub(admin.audit.n_archive_objects().await?),
        ..BucketUsage::default()
    })
}

/// Leaves out buckets that are still being counted, as MinIO does with those that it has not scanned.
pub(super) async fn usage(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<Value>, Error> {
    let mut page = bucket_usage::page(&admin, Some(&caller), None, BUCKETS_MAX).await?;
    if page.next.is_some() {
        let message = format!("this call is limited to {BUCKETS_MAX} buckets");
        return Err(super::unsupported(&message, "use `lakeport admin usage`"));
    }
    page.buckets.retain(|bucket| bucket.complete);
    let counts = |usage: &BucketUsage, size: &str| {
        json!({
            size: usage.bytes,
            "objectsCount": usage.objects,
            "versionsCount": usage.versions,
            "deleteMarkersCount": usage.delete_markers,
        })
    };
    let mut info = counts(&sum(&page.buckets), "objectsTotalSize");
    info["lastUpdate"] = print_time(admin.gateway.clock().wall()).into();
    info["bucketsCount"] = page.buckets.len().into();
    let buckets = page.buckets.iter();
    info["bucketsUsageInfo"] =
        buckets.map(|usage| (usage.bucket.clone(), counts(usage, "size"))).collect();
    Ok(Json(info))
}
