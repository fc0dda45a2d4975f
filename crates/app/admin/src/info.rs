//! What the store is made of, and how it is.

use crate::drives;
use crate::error::AdminError;
use crate::json::print_time;
use crate::nodes::describe_with_versions;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, HealthReport, Resource};
use lakeport_metadata::Freshness;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::GET_INFO, get)
}

async fn get(State(admin): State<Admin>, caller: Caller) -> Result<Json<api::Info>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let health = health(admin.health.report());
    let map = view.map()?;
    let Some(map) = map else {
        return Ok(Json(api::Info::default()));
    };
    let nodes = describe_with_versions(&admin, &map).await;
    // Of what is written now: older layouts may have another.
    let mut groups = map.placement_groups.values().rev();
    let geometry = groups.find(|g| g.open).map(|g| g.geometry.to_string());
    let counters = view.counters();
    Ok(Json(api::Info {
        bootstrapped: true,
        cluster: Some(map.cluster.id.to_string()),
        version: Some(env!("CARGO_PKG_VERSION").to_owned()),
        bootstrapped_at: Some(print_time(map.cluster.bootstrapped)),
        geometry: Some(geometry),
        placement_groups: Some(map.placement_groups.len()),
        index_groups: Some(map.index_groups.len()),
        nodes: Some(nodes),
        drives: Some(drives::describe(&admin, &map)),
        health: Some(health),
        counts: Some(api::Counts {
            buckets: view.n_user_buckets()?,
            shares: counters.n_shares,
            shared_tables: counters.n_shared_tables,
            tokens: counters.n_tokens,
            users: counters.n_users,
        }),
    }))
}

pub(crate) fn health(report: HealthReport) -> api::Health {
    // No `..`: the health route serves the report itself, and clients read both as `api::Health`.
    let HealthReport {
        ready,
        cluster_ok,
        reasons,
        notices,
        clock_paused,
        can_lose_drives,
        can_lose_disks,
        can_lose_nodes,
        control_age_ms,
        zones,
    } = report;
    api::Health {
        ready,
        cluster_ok,
        reasons,
        notices,
        clock_paused,
        can_lose_drives,
        can_lose_disks,
        can_lose_nodes,
        control_age_ms,
        zones: zones.map(|zones| api::ZoneHealth {
            names: zones.names,
            can_lose_for_reads: zones.can_lose_for_reads,
            can_lose_for_writes: zones.can_lose_for_writes,
            reasons: zones.reasons,
        }),
        background_jobs: None,
    }
}
