//! `lakeport admin kms`: the master keys of encryption at rest.

use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use lakeport_diagnostics::Advice;
use serde_json::json;

/// Master keys
#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport admin kms list here\n  lakeport admin kms create here/finance\n  lakeport admin kms rotate here/finance"
)]
pub(crate) struct KmsArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin kms list here")]
    /// List master keys, where they are kept, and whether any is missing
    #[command(visible_alias = "ls")]
    List(AliasArg),
    /// Show a master key
    #[command(before_help = "Examples:\n  lakeport admin kms info here/finance")]
    Info {
        /// Alias of the store
        alias: String,
        /// Key name
        name: String,
    },
    #[command(before_help = "Examples:\n  lakeport admin kms create here/finance")]
    /// Create a master key. A single node needs one before it accepts SSE-S3 or SSE-KMS
    Create {
        /// Alias of the store
        alias: String,
        /// Key name, which clients use as the key ID; `lakeport` is the key of SSE-S3
        name: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin kms rotate here\n  lakeport admin kms rotate here/finance --rewrap-only"
    )]
    /// Add a version to a master key and rewrap the bucket keys with it. No object is rewritten
    Rotate {
        /// Alias of the store
        alias: String,
        /// Key name; the default is the key of SSE-S3
        #[arg(default_value = "lakeport")]
        name: String,
        /// Add no version: finish a rotation, follow one in Vault, or move from the key file to Vault
        #[arg(long)]
        rewrap_only: bool,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin kms forget here/finance --yes",
        after_help = "Only for a key that has no backup. Its objects stay listed and can be deleted, and new ones get a \
                      new key. Replicas keep their keys, so try `kms recover` first. See docs/guides/encryption.md."
    )]
    /// Give up the missing versions of a master key, so that keys can be created again
    Forget {
        /// Alias of the store
        alias: String,
        /// Key name
        name: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin kms recover here --from standby",
        after_help = "It gives up the missing master keys and wraps the bucket keys with new ones. It also works after \
                      `kms forget`. See docs/guides/encryption.md."
    )]
    /// Fetch the bucket keys whose master keys are lost from a standby or an off-site backup
    Recover {
        /// Alias of the store
        alias: String,
        /// Name of the replica, as `replication status` shows it
        #[arg(long, value_name = "REPLICA")]
        from: String,
    },
}

pub(super) async fn run(args: KmsArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::List(AliasArg { alias }) => {
            let list = context.api(&alias)?.get(&api::LIST_MASTER_KEYS, []).await?;
            context.out.note(&match (list.provider.as_str(), &list.key_file) {
                ("key-file", Some(path)) => format!("Master keys are in {path} on the server. Keep a copy: encrypted objects need them."),
                (provider, _) => format!("Provider: {provider}"),
            });
            print_keys(&list, None, context)
        }
        Verb::Info { alias, name } => print_keys(
            &context.api(&alias)?.get(&api::LIST_MASTER_KEYS, []).await?,
            Some(&name),
            context,
        ),
        Verb::Forget { alias, name } => {
            let api = context.api_for(&alias, "master key", &name)?;
            let done = api.call(&api::FORGET_MASTER_KEY, [&name], &()).await?;
            let text = format!(
                "Missing versions of '{name}' forgotten. Buckets with objects that may be unreadable: {}. `lakeport \
                 admin backup check {alias}` lists the objects. If you find the key file, append it to the current \
                 one: never replace that. Replicas keep their keys: `lakeport admin kms recover {alias} --from \
                 REPLICA` fetches them back.",
                done.buckets
            );
            context.out.done("MasterKeyForgotten", &done, &text)
        }
        Verb::Recover { alias, from } => recover(&alias, &from, context).await,
        Verb::Create { alias, name } => {
            let api = context.api_for(&alias, "master key", &name)?;
            api.call(&api::CREATE_MASTER_KEY, [&name], &()).await?;
            let text = format!(
                "Master key '{name}' created. If it is in a key file, back that up now: `lakeport admin kms list {alias}` shows where it is."
            );
            context.out.done("MasterKey", &json!({ "name": name }), &text)
        }
        Verb::Rotate { alias, name, rewrap_only } => {
            let api = context.api_for(&alias, "master key", &name)?;
            let spec = api::MasterKeyRotation { rewrap_only };
            let done = api.call(&api::ROTATE_MASTER_KEY, [&name], &spec).await?;
            let text = format!(
                "Bucket keys rewrapped with the newest version of '{name}': {}. If it is in a key file, back that up again.",
                done.buckets
            );
            context.out.done("MasterKeyRotated", &done, &text)?;
            for advice in api::Holder::ALL.iter().filter_map(|holder| holder.after_key_rotation()) {
                context.out.note(advice);
            }
            Ok(())
        }
    }
}

async fn recover(alias: &str, replica: &str, context: &Context) -> Result<(), ClientError> {
    let api = context.api_for(alias, "replica", replica)?;
    let done = api.call(&api::RECOVER_BUCKET_KEYS, [replica], &()).await?;
    let text = match (done.recovered.is_empty(), done.missing.is_empty()) {
        (true, true) => "No bucket key is missing.".to_owned(),
        (true, false) => "No key was recovered.".to_owned(),
        (false, _) => format!(
            "Buckets whose keys were recovered: {}. If the master keys are in a key file, back that up again.",
            done.recovered.join(", ")
        ),
    };
    context.out.done("BucketKeysRecovered", &done, &text)?;
    if done.missing.is_empty() {
        return Ok(());
    }
    let message =
        format!("the replica lacks keys of these buckets too: {}", done.missing.join(", "));
    Err(ClientError::refused(409, "KeysNotRecovered", &message).with_remedy(
        "try another replica; `lakeport admin backup check ALIAS` lists the unreadable objects",
    ))
}

fn print_keys(
    list: &api::MasterKeyList,
    name: Option<&str>,
    context: &Context,
) -> Result<(), ClientError> {
    let headings = ["KEY", "VERSION", "STATE", "BUCKETS"];
    context.out.list_or_item(name, "MasterKey", &list.keys, &headings, |key| {
        let buckets: u64 = key.needed.iter().map(|needed| needed.buckets).sum();
        let state = key.state.clone().unwrap_or_default();
        vec![key.name.clone(), key.version.to_string(), state, buckets.to_string()]
    })?;
    for needed in list.keys.iter().flat_map(|key| &key.needed) {
        if let Some(error) = &needed.error {
            let print = needed.fingerprint.as_ref().map(|print| format!(" (fingerprint {print})"));
            context.out.warn(Advice::Unreadable, format!("{error}{}", print.unwrap_or_default()));
        }
    }
    if let Some(why) = &list.warning {
        context.out.warn(Advice::PartialResult, format!("not all buckets were checked: {why}"));
    }
    Ok(())
}
