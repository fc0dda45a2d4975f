//! `lakeport admin replication`: replicas, and the change of a store's role.

mod args;
mod text;

pub(crate) use args::ReplicationArgs;

use super::{UNREACHED_MAX, read_secret};
use crate::api::Api;
use crate::confirm::confirm;
use crate::output::printable;
use crate::{ClientError, Context, alias_of, parse_alias};
use args::{AddArgs, AddressArgs, Replica, Verb};
use lakeport_admin_api as api;
use serde_json::json;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(500);

pub(super) async fn run(args: ReplicationArgs, context: &Context) -> Result<(), ClientError> {
    let mut change = api::ReplicaChange::default();
    let (replica, done) = match args.verb {
        Verb::Add(args) => return add(args, context).await,
        Verb::Status { alias } => {
            let status = context.api(&alias)?.get(&api::GET_REPLICATION, []).await?;
            return context.out.result("ReplicationStatus", &status, || text::status(&status));
        }
        Verb::Verify { replica, data } => return verify(&replica, data, context).await,
        Verb::Switchover { replica, endpoint, yes } => {
            return switch_over(&replica, endpoint, yes, context).await;
        }
        Verb::Promote { alias, force, yes } => return promote(&alias, force, yes, context).await,
        Verb::Rebuild { alias, copy, address, force } => {
            let spec = api::CopyRebuildSpec { address: address.resolve(&copy)?.1, force };
            return rebuild(&context.api(&alias)?, &spec, context).await;
        }
        Verb::Remove(replica) => {
            replica.api(context)?.call(&api::REMOVE_REPLICA, [&replica.name], &()).await?;
            return replica.done("ReplicaRemoved", "is removed, and keeps its data", context);
        }
        Verb::Resync(replica) => {
            change.resync = true;
            (replica, "is being compared")
        }
        Verb::Pause(replica) => {
            change.paused = Some(true);
            (replica, "is paused")
        }
        Verb::Resume(replica) => {
            change.paused = Some(false);
            (replica, "is resumed")
        }
        Verb::Update { replica, bandwidth } => {
            change.bandwidth = Some(bandwidth);
            (replica, "is updated")
        }
    };
    replica.api(context)?.call(&api::UPDATE_REPLICA, [&replica.name], &change).await?;
    replica.done("ReplicaUpdated", done, context)
}

impl Replica {
    fn api(&self, context: &Context) -> Result<Api, ClientError> {
        context.api_for(&self.alias, "replica", &self.name)
    }

    fn done(&self, kind: &str, what: &str, context: &Context) -> Result<(), ClientError> {
        context.out.done(
            kind,
            &json!({ "name": self.name }),
            &format!("Replica {} {what}.", self.name),
        )
    }
}

impl AddressArgs {
    /// The alias in `ALIAS[/BUCKET[/PREFIX]]`, and the address with its credentials.
    fn resolve(self, target: &str) -> Result<(String, api::ReplicaAddress), ClientError> {
        if target.contains("://") {
            return Err(ClientError::usage(
                "the other side is named by an alias, not by a URL",
                "run `lakeport alias set NAME URL ACCESS_KEY SECRET_KEY`, and pass NAME or NAME/BUCKET/PREFIX",
            ));
        }
        let (name, path) = target.split_once('/').unwrap_or((target, ""));
        if path.is_empty() != self.key_file.is_none() {
            return Err(ClientError::usage(
                "a copy in S3 needs ALIAS/BUCKET and --key-file, and a standby takes neither",
                "create a key with `openssl rand -hex 32 > copy.key`, and keep it outside this site",
            ));
        }
        let alias = alias_of(name)?;
        let address = api::ReplicaAddress {
            endpoint: self.endpoint.unwrap_or(alias.url),
            access_key: alias.access_key,
            secret_key: alias.secret_key,
            location: (!path.is_empty()).then(|| format!("s3://{path}")),
            region: self.region,
            key: read_secret(self.key_file.as_deref())?,
            allow_http: self.allow_http,
        };
        Ok((name.to_owned(), address))
    }
}

async fn add(args: AddArgs, context: &Context) -> Result<(), ClientError> {
    let (alias, address) = args.address.resolve(&args.target)?;
    let replica = Replica { alias: args.alias, name: args.name.unwrap_or(alias) };
    let spec = api::ReplicaSpec {
        address,
        buckets: args.buckets,
        bandwidth: args.bandwidth,
        discard_changes: args.discard_changes,
    };
    replica.api(context)?.call(&api::ADD_REPLICA, [&replica.name], &spec).await?;
    if spec.address.key.is_some() {
        context.out.note("Keep the key file outside this site: without it the copy can't be used.");
    }
    replica.done(
        "ReplicaAdded",
        &format!("is added. Follow it with `lakeport admin replication status {}`", replica.alias),
        context,
    )
}

async fn verify(replica: &Replica, data: bool, context: &Context) -> Result<(), ClientError> {
    let (client, mut check) = (replica.api(context)?, api::ReplicaCheck { cursor: None, data });
    let (bar, mut versions, mut differences) =
        (context.out.bar("{spinner} {human_pos} versions compared", 0), 0, 0);
    loop {
        let page = client.call(&api::VERIFY_REPLICA, [&replica.name], &check).await?;
        (versions, differences, check.cursor) =
            (versions + page.versions, differences + page.differences.len(), page.next);
        bar.iter().for_each(|bar| bar.set_position(versions));
        for difference in &page.differences {
            context.out.result(
                "ReplicaDifference",
                &json!({ "difference": difference }),
                || printable(difference),
            )?;
        }
        if check.cursor.is_none() {
            break;
        }
    }
    bar.iter().for_each(indicatif::ProgressBar::finish_and_clear);
    let summary =
        format!("{versions} versions and all metadata compared, {differences} different.");
    context.out.done(
        "ReplicaVerified",
        &json!({ "name": replica.name, "versions": versions, "differences": differences }),
        &summary,
    )?;
    match differences {
        0 => Ok(()),
        _ => {
            Err(ClientError::refused(409, "ReplicaDiffers", "the replica differs from the primary")
                .with_remedy(&format!(
                    "run `lakeport admin replication resync {} {}`",
                    replica.alias, replica.name
                )))
        }
    }
}

async fn switch_over(
    replica: &Replica,
    endpoint: Option<String>,
    yes: bool,
    context: &Context,
) -> Result<(), ClientError> {
    let (client, name) = (replica.api(context)?, parse_alias(&replica.alias)?);
    let spec = api::SwitchoverSpec { endpoint: endpoint.unwrap_or(alias_of(&name)?.url), name };
    if !yes {
        confirm(
            &format!("Make {} read-only, and {} the primary?", spec.name, replica.name),
            "--yes",
        )
        .await?;
    }
    let changed = client.call(&api::SWITCH_OVER, [&replica.name], &spec).await?;
    role_changed(&replica.name, &changed, context)
}

async fn promote(
    alias: &str,
    force: bool,
    yes: bool,
    context: &Context,
) -> Result<(), ClientError> {
    let client = context.api(alias)?;
    if !yes {
        confirm(
            &format!("Make {alias} the primary, without the changes that have not arrived?"),
            "--yes",
        )
        .await?;
    }
    role_changed(
        alias,
        &client.call(&api::PROMOTE, [], &api::PromoteSpec { force }).await?,
        context,
    )
}

fn role_changed(
    name: &str,
    changed: &api::RoleChanged,
    context: &Context,
) -> Result<(), ClientError> {
    changed.warnings.iter().for_each(|warning| context.out.warning(warning));
    context.out.done("RoleChanged", changed, &format!("{name} is the primary now, in epoch {}. Point the clients' DNS name or load balancer at it.", changed.epoch))
}

async fn rebuild(
    client: &Api,
    spec: &api::CopyRebuildSpec,
    context: &Context,
) -> Result<(), ClientError> {
    client.call(&api::REBUILD_FROM_COPY, [], spec).await?;
    context.out.note("The store is rebuilding, and goes on if this command is interrupted.");
    let (bar, mut n_failed) = (context.out.bar("{spinner} {human_pos} versions copied", 0), 0);
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let status = match client.get(&api::GET_REPLICATION, []).await {
            Ok(status) => status,
            Err(error) if n_failed >= UNREACHED_MAX => return Err(error),
            Err(_) => {
                n_failed += 1;
                continue;
            }
        };
        let Some(standby) = &status.standby else {
            bar.iter().for_each(indicatif::ProgressBar::finish_and_clear);
            return context.out.done(
                "ReplicationStatus",
                &status,
                &format!("The store is rebuilt, and the primary of epoch {}.", status.epoch),
            );
        };
        if let Some(error) = &standby.error {
            return Err(ClientError::refused(409, "RebuildFailed", error).with_remedy(
                "the store keeps trying: remove the cause, and repeat the command to follow it",
            ));
        }
        n_failed = 0;
        bar.iter().for_each(|bar| bar.set_position(standby.rebuilt_versions));
    }
}
