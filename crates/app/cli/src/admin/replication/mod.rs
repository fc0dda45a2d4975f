//! `lakeport admin replication`: replicas, and the change of a store's role.

mod args;
mod copy;
mod text;

pub(crate) use args::{AddressArgs, ReplicationArgs};

use super::read_secret;
use crate::api::Api;
use crate::target::parse_alias;
use crate::{ClientError, Context, alias_of};
use args::{AddArgs, DiscardArgs, Replica, UpdateArgs, Verb};
use lakeport_admin_api as api;
use serde_json::json;

pub(super) async fn run(args: ReplicationArgs, context: &Context) -> Result<(), ClientError> {
    let mut change = api::ReplicaChange::default();
    let (replica, done) = match args.verb {
        Verb::Add(args) => return add(args, context).await,
        Verb::Status { alias } => {
            let status = context.api(&alias)?.get(&api::GET_REPLICATION, []).await?;
            return context.out.result("ReplicationStatus", &status, || text::status(&status));
        }
        Verb::Verify { replica, data } => return verify(&replica, data, context).await,
        Verb::Switchover { replica, endpoint } => {
            return switch_over(&replica, endpoint, context).await;
        }
        Verb::Promote { alias, drill, force } => {
            return promote(&alias, api::PromoteSpec { force, drill }, context).await;
        }
        Verb::Rebuild { alias, copy, address, force } => {
            let spec = api::CopyRebuildSpec { address: address.resolve(&copy)?.1, force };
            return copy::rebuild(&alias, &spec, context).await;
        }
        Verb::Remove(replica) => {
            replica.api(context)?.call(&api::REMOVE_REPLICA, [&replica.name], &()).await?;
            return replica.done("ReplicaRemoved", "is removed, and keeps its data", context);
        }
        Verb::Resync { replica, data, discard } => {
            discard.list(&replica, None, context).await?;
            if discard.dry_run {
                return Ok(());
            }
            (change.resync, change.data, change.discard_changes) =
                (true, data, discard.discard_changes);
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
        Verb::Update { replica, change: args } => {
            change = args.resolve()?;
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

impl UpdateArgs {
    fn resolve(self) -> Result<api::ReplicaChange, ClientError> {
        let alias = self.credentials.as_deref().map(alias_of).transpose()?;
        Ok(api::ReplicaChange {
            bandwidth: self.bandwidth,
            endpoint: self.endpoint,
            allow_http: self.allow_http,
            credentials: alias.map(|alias| api::CopyCredentials {
                access_key: alias.access_key,
                secret_key: alias.secret_key,
            }),
            region: self.region,
            add_buckets: self.add_buckets,
            all_buckets: self.all_buckets,
            encrypt: self.encrypt,
            ..api::ReplicaChange::default()
        })
    }
}

impl DiscardArgs {
    /// Prints what the replica would lose, if either flag is set.
    async fn list(
        &self,
        replica: &Replica,
        new: Option<api::ReplicaSpec>,
        context: &Context,
    ) -> Result<(), ClientError> {
        if !self.dry_run && !self.discard_changes {
            return Ok(());
        }
        let client = replica.api(context)?;
        let mut n_changes = 0;
        let mut query =
            api::DiscardQuery { replica: new, cursor: None, stop_writes: !self.dry_run };
        loop {
            let page = client.call(&api::LIST_DISCARDED, [&replica.name], &query).await?;
            for change in &page.changes {
                // `add --discard-changes --json` prints one object.
                if context.out.json && !self.dry_run {
                    context.out.note(&text::discarded(change));
                } else {
                    context.out.result("DiscardedChange", change, || text::discarded(change))?;
                }
            }
            (n_changes, query.cursor) = (n_changes + page.changes.len(), page.next);
            if query.cursor.is_none() {
                break;
            }
        }
        let name = &replica.name;
        context.out.note(&match (n_changes, self.dry_run) {
            (0, _) => format!("Replica {name} has nothing to discard."),
            (_, true) => format!(
                "That is what --discard-changes would do to replica {name}. Nothing was changed."
            ),
            (_, false) => format!("Discarding these changes of replica {name}."),
        });
        Ok(())
    }
}

impl AddressArgs {
    /// The alias in `ALIAS[/BUCKET[/PREFIX]]`, and the address with its credentials.
    pub(super) fn resolve(
        self,
        target: &str,
    ) -> Result<(String, api::ReplicaAddress), ClientError> {
        if target.contains("://") {
            return Err(ClientError::usage(
                "the other side is named by an alias, not by a URL",
                "run `lakeport alias set NAME URL ACCESS_KEY SECRET_KEY`, and pass NAME or NAME/BUCKET/PREFIX",
            ));
        }
        let (name, path) = target.split_once('/').unwrap_or((target, ""));
        if path.is_empty() != self.key_file.is_none() {
            return Err(ClientError::usage(
                "an off-site backup needs ALIAS/BUCKET and --key-file, and a standby takes neither",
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
        discard_changes: args.discard.discard_changes,
        encrypt: args.encrypt,
    };
    args.discard.list(&replica, Some(spec.clone()), context).await?;
    if args.discard.dry_run {
        return Ok(());
    }
    replica.api(context)?.call(&api::ADD_REPLICA, [&replica.name], &spec).await?;
    if spec.address.key.is_some() {
        context
            .out
            .note("Keep the key file outside this site: nothing can be recovered without it.");
    }
    replica.done(
        "ReplicaAdded",
        &format!("is added. Follow it with `lakeport admin replication status {}`", replica.alias),
        context,
    )
}

async fn verify(replica: &Replica, data: bool, context: &Context) -> Result<(), ClientError> {
    let client = replica.api(context)?;
    let mut check = api::ReplicaCheck { cursor: None, data };
    let bar = context.out.bar("{spinner} {human_pos} versions compared", 0);
    let mut versions = 0;
    let mut differences = 0;
    loop {
        let page = client.call(&api::VERIFY_REPLICA, [&replica.name], &check).await?;
        (versions, differences, check.cursor) =
            (versions + page.versions, differences + page.differences.len(), page.next);
        bar.iter().for_each(|bar| bar.set_position(versions));
        for difference in &page.differences {
            context.out.result(
                "ReplicaDifference",
                &json!({ "difference": difference }),
                || difference.clone(),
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
                    "run `lakeport admin replication resync {} {}{}`",
                    replica.alias,
                    replica.name,
                    if data { " --data" } else { "" }
                )))
        }
    }
}

async fn switch_over(
    replica: &Replica,
    endpoint: Option<String>,
    context: &Context,
) -> Result<(), ClientError> {
    let client = replica.api(context)?;
    let name = parse_alias(&replica.alias)?;
    let spec = api::SwitchoverSpec { endpoint: endpoint.unwrap_or(alias_of(&name)?.url), name };
    let changed = client.call(&api::SWITCH_OVER, [&replica.name], &spec).await?;
    role_changed(&replica.name, &changed, context)
}

async fn promote(
    alias: &str,
    spec: api::PromoteSpec,
    context: &Context,
) -> Result<(), ClientError> {
    let client = context.api(alias)?;
    let changed = client.call(&api::PROMOTE, [], &spec).await?;
    if !spec.drill {
        return role_changed(alias, &changed, context);
    }
    print_effects(&changed, context);
    context.out.done(
        "RoleChanged",
        &changed,
        &format!("{alias} takes writes for a drill. {}", text::END_DRILL),
    )
}

fn print_effects(changed: &api::RoleChanged, context: &Context) {
    changed.consequences.iter().for_each(|line| context.out.note(line));
    changed.warnings.iter().for_each(|warning| context.out.warning(warning));
}

fn role_changed(
    name: &str,
    changed: &api::RoleChanged,
    context: &Context,
) -> Result<(), ClientError> {
    print_effects(changed, context);
    context.out.done("RoleChanged", changed, &format!("{name} is the primary now, in epoch {}. Point the clients' DNS name or load balancer at it.", changed.epoch))
}
