//! Shares that don't publish every commit at once.

use super::{ATTEMPTS_MAX, exposure, find, source};
use crate::condition::retry_if_stale;
use crate::error::{AdminError, of_storage};
use crate::recipients::bytes_of;
use crate::router::Admin;
use crate::share_access::{authorize_on_share, may_read_share};
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api::ShareView;
use lakeport_diagnostics::{Code, shell_word};
use lakeport_gateway::Caller;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{
    ControlView, Publishing, Share, SharedTable, TableSource, basis_revision,
};
use lakeport_proto::control::{Publish, PublishedVersion, UpdateShare, command};
use lakeport_table_read::Error as TableError;
use lakeport_table_store::CatalogTable;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

/// Time for finding the published versions of one share.
const READING_MAX: Duration = Duration::from_secs(3);

pub(super) async fn publish(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<ShareView>, AdminError> {
    authorize_on_share(&caller, &name).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let share = find(&view, &name)?;
    if share.publishing != Publishing::Manual {
        let message = format!("share '{name}' publishes by itself ({})", share.publishing);
        return Err(AdminError::invalid(message).with_remedy(format!(
            "pin it with `lakeport share update ALIAS/{} --publish manual`",
            shell_word(&name)
        )));
    }
    may_read_share(&caller, &view, &share).await?;
    let report = admin.sync_share(&view, &share).await?;
    admin.publish(&caller, &name).await?;
    admin.changed_share(&view, &name, report).await
}

/// Refuses what a share's publishing can't be enforced for.
pub(super) fn validate(view: &ControlView, share: Uuid) -> Result<(), AdminError> {
    let publishing = view.share_by_id(share)?.map(|share| share.publishing).unwrap_or_default();
    if publishing == Publishing::Immediate {
        return Ok(());
    }
    let tables = view.tables(share, None, usize::MAX)?.into_iter();
    let tables = tables.map(|t| {
        (
            format!("{}.{}", t.schema, t.name),
            matches!(t.source, TableSource::Delta { .. }),
            t.options,
        )
    });
    let sources = view.schemas(share, None, usize::MAX)?.into_iter().filter_map(|schema| {
        let whole = schema.source?;
        Some((
            format!("{}.*", schema.name),
            source::is_delta(&whole),
            whole.options.unwrap_or_default(),
        ))
    });
    for (name, is_delta, options) in tables.chain(sources) {
        let (message, remedy) = if options.directory_access {
            (
                "directory access would open its unpublished versions",
                "pass `--directory-access off`",
            )
        } else if is_delta && matches!(publishing, Publishing::Reference(_)) {
            (
                "a Delta table has no branches or tags",
                "put it into another share, or use `--publish manual`",
            )
        } else {
            continue;
        };
        return Err(AdminError::invalid(message)
            .about(&format!("table '{name}'"))
            .with_remedy(remedy));
    }
    Ok(())
}

impl Admin {
    pub(super) async fn publish(&self, caller: &Caller, name: &str) -> Result<(), AdminError> {
        let attempt = || async {
            let view = self.control(Freshness::Linearizable).await?;
            let share = find(&view, name)?;
            may_read_share(caller, &view, &share).await?;
            let mut update = UpdateShare {
                share_id: bytes_of(share.id),
                based_on: basis_revision(share.revision),
                ..UpdateShare::default()
            };
            // Successors come in the same command, so a refusal leaves their predecessors published.
            for table in view.tables(share.id, None, usize::MAX)? {
                let replaced =
                    Box::pin(self.discovery.replace(&view, share.id, &table, &mut update));
                replaced.await.map_err(|error| error.about("nothing was published"))?;
            }
            let replacing = command::Kind::UpdateShare(update.clone());
            let now = self.gateway.clock().wall();
            let after = exposure::preview(&view, &replacing, now)?;
            update.publish =
                Some(self.latest_versions(after.as_ref().unwrap_or(&view), share.id).await?);
            self.propose(command::Kind::UpdateShare(update), name).await.map(drop)
        };
        retry_if_stale(ATTEMPTS_MAX, attempt).await
    }

    /// A table that recipients could not read at its latest version keeps the whole share from being published.
    pub(super) async fn latest_versions(
        &self,
        view: &ControlView,
        share: Uuid,
    ) -> Result<Publish, AdminError> {
        let mut publish = Publish::default();
        let mut buckets = BTreeMap::<String, Vec<SharedTable>>::new();
        for table in view.tables(share, None, usize::MAX)? {
            let schema = &table.schema;
            let name = &table.name;
            let word = shell_word(&format!("{schema}/{name}"));
            let refuse = |error| {
                let error = of_storage(error)
                    .about(&format!("nothing was published: table '{schema}.{name}'"));
                error
                    .with_remedy(format!(
                        "repair it, or pass `--remove {word}` to `lakeport share update`"
                    ))
                    .with_code(Code::TableBlocksPublishing { schema, table: name })
            };
            if view.lost_bucket(&table)?.is_some() || view.has_lost_entry(&table.source)? {
                continue;
            }
            let identities = &self.sharing.history.versions.identities;
            if !table.follows_name()
                && matches!(identities.check_latest(&table).await, Err(TableError::Replaced))
            {
                return Err(AdminError::invalid(super::withheld::replaced_message(schema, name))
                    .about(&format!("nothing was published: table '{schema}.{name}'")));
            }
            if table.restrictions().withholds_columns_or_rows()
                && let Err(error) =
                    self.sharing.validator.check(&table.source, &table.options).await
            {
                // A successor that this command would add has no options of its own to repair.
                let now = self.control(Freshness::Linearizable).await?;
                if matches!(error, TableError::InvalidView { .. })
                    && now.table_by_id(table.id)?.is_none()
                {
                    let message = format!(
                        "nothing was published: the table that replaces '{schema}.{name}' does not fit its columns, \
                         masks or filters"
                    );
                    return Err(AdminError::invalid(message).with_remedy(format!(
                        "rebuild it with the same columns, or pass `--reattach {word}` with the options that must \
                         change to `lakeport share update`, and publish again"
                    )));
                }
                return Err(refuse(error));
            }
            if let TableSource::Delta { .. } = table.source {
                let (table_id, version) = self
                    .sharing
                    .validator
                    .identify(&table.source, &table.options)
                    .await
                    .map_err(refuse)?;
                let published =
                    PublishedVersion { version, table_id, ..PublishedVersion::default() };
                publish.delta.insert(table.id.simple().to_string(), published);
            }
            buckets.entry(table.source.bucket().to_owned()).or_default().push(table);
        }
        // After the versions, so that each bound is above their files.
        for (bucket, tables) in buckets {
            let files_order = self
                .sharing
                .history
                .retention
                .order_to_pin(view, &bucket)
                .await
                .map_err(of_storage)?;
            for table in tables.iter().filter(|_| files_order.is_some()) {
                let key = table.id.simple().to_string();
                if let Some(pin) = publish.delta.get_mut(&key) {
                    pin.files_order = files_order;
                } else if let TableSource::Uniform(source) = &table.source
                    && let Some(found) = CatalogTable::find(view, source).map_err(of_storage)?
                {
                    publish.iceberg.insert(
                        key,
                        PublishedVersion {
                            version: found.latest(),
                            files_order,
                            ..PublishedVersion::default()
                        },
                    );
                }
            }
        }
        Ok(publish)
    }

    /// Adds the versions that recipients see, as far as they are found quickly.
    pub(super) async fn describe_published(
        &self,
        view: &ControlView,
        share: &Share,
        response: &mut ShareView,
    ) -> Result<(), AdminError> {
        if share.publishing == Publishing::Immediate {
            return Ok(());
        }
        let deadline = Instant::now() + READING_MAX;
        for table in view.tables(share.id, None, usize::MAX)? {
            let head = self.sharing.history.versions.head(view, &table);
            let Ok(head) = timeout_at(deadline, head).await else {
                break;
            };
            if let Ok(Some(head)) = head {
                let name = format!("{}.{}", table.schema, table.name);
                response.published_versions.insert(name, head.version);
            }
        }
        Ok(())
    }
}
