//! The master keys of a node: its flags, its jobs, and the exchange of key files between nodes.

use crate::bootstrapped::state_dir;
use crate::cluster::Links;
use crate::secrets::secret_from_environment;
use crate::setup::{Setup, Store};
use anyhow::{Result, anyhow, bail};
use async_trait::async_trait;
use clap::Args;
use futures::future::join_all;
use lakeport_jobs::{Job, JobSet};
use lakeport_kms::{AppRole, Credential, KeyFile, Kms, Vault, VaultSettings};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_object::Engine;
use lakeport_proto::control::NodeState;
use lakeport_rpc::{Frame, Method, Peers, Refusal, Router};
use lakeport_types::{NodeId, Secret};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Sends the text of a key file, and returns the peer's after the merge.
const MERGE: Method<Frame, Result<String, String>> = Method::new("master_keys", "merge");
const MERGE_TIMEOUT: Duration = Duration::from_secs(3);

/// How often a node checks that it has all keys, and how often while it does not.
const CHECK_EVERY: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_secs(2);
/// A check reads the settings of every bucket. The pause after it is at least this many times as long.
const PAUSE_PER_SCAN: u32 = 20;
/// How long the first check may delay the start of a single node.
const FIRST_CHECK_WAIT: Duration = Duration::from_secs(2);

const TOKEN: &str = "LAKEPORT_KMS_VAULT_TOKEN";
const ROLE_ID: &str = "LAKEPORT_KMS_VAULT_ROLE_ID";
const SECRET_ID: &str = "LAKEPORT_KMS_VAULT_SECRET_ID";

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Encryption")]
pub(crate) struct KmsArgs {
    /// File with the master keys, created with the first one; not on a data drive (default: keys/CLUSTER.keys in the
    /// state directory)
    #[arg(long = "kms-key-file", env = "LAKEPORT_KMS_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// For packages: another default of --kms-key-file. A single node creates a key there only on `admin kms create`
    #[arg(
        long = "kms-default-key-file",
        env = "LAKEPORT_KMS_DEFAULT_KEY_FILE",
        value_name = "FILE"
    )]
    default_key_file: Option<PathBuf>,
    /// Keep the master keys in Vault or OpenBao at this URL. Set LAKEPORT_KMS_VAULT_TOKEN, or for AppRole
    /// LAKEPORT_KMS_VAULT_ROLE_ID and LAKEPORT_KMS_VAULT_SECRET_ID; with the suffix _FILE, each names a file
    #[arg(long = "kms-vault-url", env = "LAKEPORT_KMS_VAULT_URL", value_name = "URL")]
    vault_url: Option<String>,
    /// Path of the transit engine, after its namespace if it has one
    #[arg(
        long = "kms-vault-mount",
        env = "LAKEPORT_KMS_VAULT_MOUNT",
        value_name = "PATH",
        default_value = "transit"
    )]
    vault_mount: String,
    /// Path of the AppRole auth method, after its namespace if it has one
    #[arg(
        long = "kms-vault-approle-path",
        env = "LAKEPORT_KMS_VAULT_APPROLE_PATH",
        value_name = "PATH",
        default_value = "auth/approle"
    )]
    vault_approle_path: String,
    /// How long a node uses a bucket's key before it asks the KMS again
    #[arg(long = "kms-cache-ttl", env = "LAKEPORT_KMS_CACHE_TTL", value_name = "DURATION", default_value = "1m",
        value_parser = |text: &str| lakeport_settings::parse::duration(text, "1s", "1d"))]
    cache_ttl: Duration,
}

/// Makes no request, so a node starts without its KMS.
pub(crate) fn open(setup: &Setup<'_>, store: &Store, links: Option<&Links>) -> Result<Arc<Kms>> {
    let args = &setup.args.kms;
    let default = || Some(state_dir()?.join(format!("keys/{}.keys", store.cluster)));
    let named = args.key_file.as_ref().or(args.default_key_file.as_ref());
    let path = match named.cloned().or_else(default) {
        Some(path) if is_on_a_drive(&path, store) => Err(format!(
            "the key file {} is on a data drive, where it protects nothing: set --kms-key-file to another place",
            path.display()
        )),
        Some(path) => Ok(path),
        None => {
            Err("this node has no state directory for a key file: set --kms-key-file".to_owned())
        }
    };
    if let (Some(_), Err(why)) = (named, &path) {
        bail!("{why}");
    }
    let others = links.map(|links| {
        let peers = Arc::clone(&links.peers);
        let metadata = store.node.client();
        Arc::new(Others { node: store.node.node(), peers, metadata })
            as Arc<dyn lakeport_kms::Peers>
    });
    let file = KeyFile::open(path, others).map_err(|why| anyhow!(why))?;
    let file = file.chosen(named != args.default_key_file.as_ref());
    let vault = args.vault_url.clone().map(|url| vault(setup, url)).transpose()?;
    let kms = Arc::new(Kms::new(file, vault, args.cache_ttl));
    if let Some(links) = links {
        Router::new(Arc::downgrade(&kms)).on(MERGE, merge).register(&links.services);
    }
    Ok(kms)
}

/// Starts the jobs. A single node also waits for a first check, so that a missing key is reported before it is ready; in
/// a cluster that needs the other nodes.
pub(crate) async fn start(jobs: &mut JobSet, state: &(Arc<Kms>, Engine), is_alone: bool) {
    let (kms, engine) = state;
    if is_alone {
        let _ = tokio::time::timeout(FIRST_CHECK_WAIT, kms.inventory(engine)).await;
    }
    jobs.spawn("kms-keys", state, |(kms, engine), job| check_keys(kms, engine, job));
    jobs.spawn_finite("kms-token", kms, maintain_token);
}

/// Completes the key file, since a node may have been down when a key was created, and looks for missing keys.
async fn check_keys(kms: Arc<Kms>, engine: Engine, job: Job) {
    job.allow_long_rounds();
    loop {
        let mut pause = CHECK_EVERY;
        job.round(async {
            let synchronized = kms.key_file().synchronize().await;
            let inventory = kms.inventory(&engine).await;
            let complete = inventory.require_complete();
            if complete.is_err() {
                pause = RETRY_EVERY;
            }
            // A scan that failed has spent its time on timeouts.
            if inventory.failure.is_none() {
                pause = pause.max(inventory.scan_time * PAUSE_PER_SCAN);
            }
            Ok(complete.and(synchronized)?)
        })
        .await;
        tokio::time::sleep(pause).await;
    }
}

/// Ends at once on a node without Vault.
async fn maintain_token(kms: Arc<Kms>, job: Job) {
    loop {
        let mut pause = Some(RETRY_EVERY);
        job.round(async {
            pause = kms.maintain_token().await?;
            Ok(())
        })
        .await;
        match pause {
            Some(pause) => tokio::time::sleep(pause).await,
            None => return,
        }
    }
}

fn is_on_a_drive(path: &Path, store: &Store) -> bool {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let existing = path.ancestors().find_map(|above| above.canonicalize().ok());
    let homes = store.drives.homes().into_iter();
    let mut mounts = homes.filter_map(|home| home.parent()?.canonicalize().ok());
    existing.is_some_and(|existing| mounts.any(|mount| existing.starts_with(mount)))
}

/// The value of a variable, or the file that `NAME_FILE` names.
fn credential(name: &str) -> Result<Option<Credential>> {
    let Some(value) = secret_from_environment(&[name])? else {
        return Ok(None);
    };
    let is_set = std::env::var_os(name).is_some_and(|own| !own.is_empty());
    let file = std::env::var_os(format!("{name}_FILE")).map(PathBuf::from);
    Ok(Some(match file.filter(|file| !is_set && file.exists()) {
        Some(file) => Credential::File(file),
        None => Credential::Fixed(Secret::new(value)),
    }))
}

fn vault(setup: &Setup<'_>, url: String) -> Result<Vault> {
    let app_role = secret_from_environment(&[ROLE_ID])?.map(|role_id| AppRole {
        path: setup.args.kms.vault_approle_path.clone(),
        role_id: Secret::new(role_id),
    });
    let credential = match (credential(TOKEN)?, &app_role, credential(SECRET_ID)?) {
        (Some(token), None, None) => token,
        (None, Some(_), Some(secret_id)) => secret_id,
        _ => bail!(
            "--kms-vault-url needs either a token ({TOKEN}) or an AppRole ({ROLE_ID} and {SECRET_ID}); with the \
             suffix _FILE, each names a file"
        ),
    };
    let settings = VaultSettings {
        url,
        mount: setup.args.kms.vault_mount.clone(),
        credential,
        app_role,
        ca_file: setup.args.ca_file.clone(),
    };
    Vault::new(settings).map_err(|why| anyhow!("--kms-vault-url: {why}"))
}

struct Others {
    node: NodeId,
    peers: Arc<Peers>,
    metadata: Arc<dyn MetadataClient>,
}

#[async_trait]
impl lakeport_kms::Peers for Others {
    async fn exchange(
        &self,
        keys: &Secret<String>,
    ) -> Result<Vec<Result<Secret<String>, String>>, String> {
        let view =
            self.metadata.control(Freshness::Confirmed).await.map_err(|error| error.to_string())?;
        let map = view
            .map()
            .map_err(|error| error.to_string())?
            .ok_or("the cluster is not bootstrapped yet")?;
        let others = map.nodes.values().filter(|node| {
            node.id != self.node && node.state != NodeState::NodeRemoved && !node.lost
        });
        let merges = others.map(|node| async move {
            let request = Frame::of(keys.expose().clone().into_bytes());
            let response = MERGE.call(&self.peers, node.id, &request, MERGE_TIMEOUT).await;
            let merged = response.map_err(|error| error.to_string()).flatten();
            merged.map(Secret::new).map_err(|why| format!("node {}: {why}", node.id))
        });
        Ok(join_all(merges).await)
    }
}

async fn merge(
    kms: Weak<Kms>,
    _: NodeId,
    request: Frame,
) -> Result<Result<String, String>, Refusal> {
    let kms = kms.upgrade().ok_or_else(|| Refusal::NotNow("the node is stopping".to_owned()))?;
    let keys = Secret::new(String::from_utf8_lossy(&request.head).into_owned());
    let merged = kms.key_file().merge(&keys).await;
    Ok(merged.map(|keys| keys.expose().clone()).map_err(|error| error.to_string()))
}
