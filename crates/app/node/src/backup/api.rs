//! What the admin API asks about backups.

use super::Backups;
use super::check_tables::TABLES_CURSOR;
use super::coverage::HOLD_MAX;
use super::runs::due;
use super::state::{Config, Run, internal};
use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lakeport_admin::{AdminError, BackupService, confirm};
use lakeport_admin_api as api;
use lakeport_backup::restore::latest_restore;
use lakeport_backup::{BackupId, Error, Files, Location, Recipient, S3Options, print_time};
use lakeport_metadata::control::{ControlView, RESTORE_SETTING};
use lakeport_proto::control::{SetSetting, command, outcome};
use lakeport_types::{ErrorClass, HasClass, TimestampMs, parse_duration};
use std::time::Duration;

const DEFAULT_EVERY: &str = "1h";
/// A listing reads every manifest.
const KEEP_MAX: u32 = 10_000;
const EVERY_MIN: Duration = Duration::from_secs(1);
const EVERY_MAX: Duration = Duration::from_hours(366 * 24);

#[async_trait]
impl BackupService for Backups {
    async fn status(&self) -> Result<api::BackupStatus, AdminError> {
        let view = self.view().await?;
        let config = self.read::<Option<Config>>(&view)?;
        let status = self.latest_runs(&view)?;
        let pending = latest_restore(&view).filter(|_| view.is_restore_pending());
        let now = view.clock().running_time();
        let next = config.as_ref().and_then(|config| due(config, &status, now));
        Ok(api::BackupStatus {
            revision: super::state::config_revision(&view)?,
            coverage: self.coverage(&view, config.as_ref(), &status)?,
            next_at: next.filter(|_| pending.is_none()).map(print_time),
            config: config.map(describe_config),
            running: status.running.map(describe_run),
            last_success: status.last_success.map(describe_run),
            last_failure: status.last_failure.map(describe_run),
            pending_restore: pending.map(|pending| api::PendingRestore {
                backup: pending.backup.to_string(),
                restored_at: print_time(TimestampMs(pending.restored_ms)),
            }),
        })
    }

    async fn configure(
        &self,
        spec: Option<api::BackupSpec>,
        required: Option<u64>,
    ) -> Result<(), AdminError> {
        let replaces_key = spec.as_ref().is_some_and(|spec| spec.replace_key);
        let config = spec.map(|spec| validate(spec, self.clock.wall()));
        let config = config.transpose().map_err(refusal)?;
        if let Some(config) = &config {
            if let Some(endpoint) = config.location.endpoint() {
                let checked = lakeport_http::check_new_s3_endpoint(endpoint).await;
                checked.map_err(|why| refusal(Error::Invalid(why)))?;
            }
            let map = self.view().await?.map()?;
            let map =
                map.ok_or_else(|| internal("the cluster is not initialised yet".to_owned()))?;
            self.probe(&config.location, &map).await.map_err(refusal)?;
        }
        // While backups are off, only the location knows which key they had.
        let mut key_in_location = None;
        if let Some(config) = config.as_ref().filter(|_| !replaces_key)
            && self.configured_key_id(&self.view().await?).is_none()
        {
            let repository = self.open(&config.location).await.map_err(refusal)?;
            key_in_location =
                repository.latest_key_id(self.node.cluster()).await.map_err(refusal)?;
        }
        let validated = |view: &ControlView| {
            if required.is_some() && required != Some(super::state::config_revision(view)?) {
                return Err(AdminError::stale("the backup configuration"));
            }
            let old = self.configured_key_id(view).or_else(|| key_in_location.clone());
            match old.zip(config.as_ref().map(key_id)) {
                Some((old, new)) if old != new && !replaces_key => Err(key_differs(&old, &new)),
                _ => Ok(config.clone()),
            }
        };
        validated(&self.view().await?)?;
        if let Some(config) = &config {
            let losses = self.losses_by(config).await?;
            if !losses.is_empty() {
                confirm(losses.join(" "))?;
            }
        }
        self.update(validated).await
    }

    async fn create(&self) -> Result<api::BackupStarted, AdminError> {
        let id = self.start().await?.to_string();
        Ok(api::BackupStarted { id })
    }

    async fn list(&self) -> Result<api::BackupList, AdminError> {
        let repository = self.open(&self.config().await?.location).await.map_err(refusal)?;
        let listed = repository.list().await.map_err(refusal)?;
        let own = listed.iter().filter(|backup| backup.id.is_of(self.node.cluster()));
        Ok(api::BackupList { backups: own.map(api::Backup::from).collect() })
    }

    async fn delete_of_key(&self, earlier: &str) -> Result<api::BackupList, AdminError> {
        let config = self.config().await?;
        let current = key_id(&config);
        let cluster = self.node.cluster();
        let repository = self.open(&config.location).await.map_err(refusal)?;
        if earlier == current {
            let message = format!("{earlier} is the ID of the current backup key");
            return Err(refusal(Error::refused(message, "name an earlier key")));
        }
        if repository.latest_key_id(cluster).await.map_err(refusal)?.as_ref() != Some(&current) {
            let message = format!("the newest backup does not have the current key {current}");
            return Err(refusal(Error::refused(message, "make a backup first")));
        }
        confirm(format!("This deletes all backups of the key {earlier} for good."))?;
        let removed = repository.remove_of_key(cluster, earlier).await.map_err(refusal)?;
        Ok(api::BackupList { backups: removed.iter().map(api::Backup::from).collect() })
    }

    async fn file(&self, id: &str, part: Option<u64>) -> Result<api::BackupFile, AdminError> {
        let id = BackupId::parse(id).map_err(refusal)?;
        let repository = self.open(&self.config().await?.location).await.map_err(refusal)?;
        let bytes = repository.read(&id, part).await.map_err(refusal)?;
        Ok(api::BackupFile { content: bytes.map(|bytes| STANDARD.encode(bytes)) })
    }

    async fn check(&self, cursor: Option<&str>) -> Result<api::ObjectCheckPage, AdminError> {
        match cursor.and_then(|cursor| cursor.strip_prefix(TABLES_CURSOR)) {
            Some(cursor) => self.check_tables(cursor).await,
            None => self.check_objects(cursor).await,
        }
    }

    async fn confirm_restore(&self, principal: String) -> Result<(), AdminError> {
        let refuse =
            |code, message: String| AdminError::new(ErrorClass::PreconditionFailed, code, message);
        if self.view().await?.setting_value(RESTORE_SETTING)?.is_none() {
            return Err(refuse(
                "NoPendingRestore",
                "no restore is waiting for confirmation".into(),
            ));
        }
        confirm("Data that was written between the backup and the restore is deleted for good.")?;
        let unset = command::Kind::SetSetting(SetSetting {
            key: RESTORE_SETTING.to_owned(),
            unset: true,
            source: "admin".to_owned(),
            changed_by: principal,
            ..SetSetting::default()
        });
        match self.node.client().propose_control(unset).await? {
            outcome::Kind::Refused(refused) => Err(refuse("Conflict", refused.detail)),
            _ => Ok(()),
        }
    }
}

impl Backups {
    /// What a new configuration gives up, one sentence each.
    async fn losses_by(&self, new: &Config) -> Result<Vec<String>, AdminError> {
        let old = self.read::<Option<Config>>(&self.view().await?).ok().flatten();
        let keep = new.keep;
        let mut losses = Vec::new();
        let deletes = "The next backup deletes the older ones for good.";
        if let Some(old) = old.as_ref().filter(|old| old.keep > keep) {
            losses.push(format!(
                "The number of backups to keep goes from {} to {keep}. {deletes}",
                old.keep
            ));
        } else if old.as_ref().is_none_or(|old| {
            old.location.to_string() != new.location.to_string() || key_id(old) != key_id(new)
        }) {
            let repository = self.open(&new.location).await.map_err(refusal)?;
            let listed = repository.list().await.map_err(refusal)?;
            let key = key_id(new);
            let own = listed.iter().filter(|backup| backup.id.is_of(self.node.cluster()));
            let n = own
                .filter(|backup| backup.summary.as_ref().is_ok_and(|one| one.key_id == key))
                .count();
            if n > keep as usize {
                losses.push(format!("The location has {n} backups of this store, and the number to keep is {keep}. {deletes}"));
            }
        }
        let every = new.every.as_deref().and_then(|every| parse_duration(every).ok());
        if every > Some(HOLD_MAX) && old.is_none_or(|old| old.every != new.every) {
            losses.push(
                "Deleted objects keep their shards for at most 7 days, so with a longer interval even the newest backup can lack large objects."
                    .to_owned(),
            );
        }
        Ok(losses)
    }

    /// A configuration that can't be read counts as none, so that it can be replaced.
    fn configured_key_id(&self, view: &ControlView) -> Option<String> {
        self.read::<Option<Config>>(view).ok()?.as_ref().map(key_id)
    }

    pub(super) async fn config(&self) -> Result<Config, AdminError> {
        let config: Option<Config> = self.read(&self.view().await?)?;
        config.ok_or_else(|| {
            let message = "backups are not configured";
            AdminError::new(ErrorClass::PreconditionFailed, "BackupNotConfigured", message)
                .with_remedy("run `lakeport admin backup configure ALIAS LOCATION --key-file FILE`")
        })
    }
}

fn validate(spec: api::BackupSpec, now: TimestampMs) -> Result<Config, Error> {
    let s3 = S3Options {
        endpoint: spec.endpoint,
        region: spec.region,
        access_key: spec.access_key,
        secret_key: spec.secret_key,
    };
    let every =
        Some(spec.every.unwrap_or_else(|| DEFAULT_EVERY.to_owned())).filter(|every| every != "off");
    let is_valid = |every: &str| {
        parse_duration(every).is_ok_and(|every| (EVERY_MIN..=EVERY_MAX).contains(&every))
    };
    if !every.as_deref().is_none_or(is_valid) {
        return Err(Error::Invalid("the interval must be off, or from 1s to 366d".into()));
    }
    let keep = spec.keep.unwrap_or(api::BackupSpec::DEFAULT_KEEP);
    if !(1..=KEEP_MAX).contains(&keep) {
        return Err(Error::Invalid(format!(
            "the number of backups to keep must be from 1 to {KEEP_MAX}"
        )));
    }
    Ok(Config {
        location: Location::parse(&spec.location, s3)?,
        recipient: Recipient::parse(&spec.recipient)?.encode().expose().clone(),
        every,
        keep,
        configured_ms: now.0,
    })
}

fn key_id(config: &Config) -> String {
    Recipient::parse(&config.recipient).map(|recipient| recipient.key_id()).unwrap_or_default()
}

fn key_differs(old: &str, new: &str) -> AdminError {
    let message = format!("backups have used the key {old} so far, but this key has the ID {new}");
    AdminError::new(ErrorClass::PreconditionFailed, "BackupKeyDiffers", message).with_remedy(
        "give the file of the earlier key; or to change the key, pass --replace-key and keep both files",
    )
}

fn describe_config(config: Config) -> api::BackupConfig {
    api::BackupConfig {
        location: config.location.to_string(),
        endpoint: config.location.endpoint().map(str::to_owned),
        region: config.location.region().map(str::to_owned),
        key_id: key_id(&config),
        every: config.every,
        keep: config.keep,
    }
}

fn describe_run(run: Run) -> api::BackupRun {
    api::BackupRun {
        id: run.id.to_string(),
        started_at: print_time(TimestampMs(run.started_ms)),
        node: run.node.0,
        error: run.error,
    }
}

fn refusal(error: Error) -> AdminError {
    AdminError::new(error.class(), error.code(), error.to_string()).with_remedy(error.remedy())
}
