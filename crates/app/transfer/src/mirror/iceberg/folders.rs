//! A table's folder, or one of its metadata files, as a source.

use super::advance::GoingBack;
use super::files::available;
use super::newest::{Head, Listed, MetadataFiles, Sequel};
use super::table::{IcebergTable, Latest, Origin};
use super::warehouse::Warehouse;
use crate::catalogs::export::Export;
use crate::catalogs::pointer::Pointer;
use crate::catalogs::source::{Item, Kind};
use crate::mirror::Mirror;
use crate::mirror::folder::Folder;
use crate::mirror::rounds::{Round, Stop, Table};
use async_trait::async_trait;
use lakeport_client::s3::S3;
use lakeport_client::{Advice, ClientError, Context};
use lakeport_table_read::TableRef;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{SystemTime, UNIX_EPOCH};

const CONFIRM: &str = "once writers have stopped, pass the catalog's metadata files with --catalog-export, or give this table's as the source";
const EXPORT_AGAIN: &str = "the table was written after the catalog's export: export it again";

/// What the tables in folders share.
pub(in crate::mirror) struct Folders {
    warehouse: Rc<Warehouse>,
    export: RefCell<Option<Rc<Exported>>>,
}

/// The file of `--catalog-export`, which is read again when it changes.
struct Exported {
    tables: Export,
    modified: SystemTime,
    size: u64,
}

struct FolderTable<'a> {
    mirror: &'a Mirror<'a>,
    folders: Rc<Folders>,
    folder: TableRef,
    files: MetadataFiles,
    /// The URI of the metadata file that is the source.
    named: Option<String>,
}

impl Folders {
    pub(in crate::mirror) async fn open(
        context: &Context,
        alias: &str,
        warehouse: String,
    ) -> Result<Self, ClientError> {
        let warehouse = Rc::new(Warehouse::open(context, alias, warehouse).await?);
        Ok(Self { warehouse, export: RefCell::default() })
    }

    fn exported(&self, path: &str) -> Result<Rc<Exported>, ClientError> {
        let failed = |error| ClientError::local(path, error);
        let file = std::fs::metadata(path).map_err(failed)?;
        let modified = file.modified().map_err(failed)?;
        let mut known = self.export.borrow_mut();
        if let Some(known) =
            known.as_ref().filter(|known| known.modified == modified && known.size == file.len())
        {
            return Ok(Rc::clone(known));
        }
        let exported = Exported { tables: Export::read(path)?, modified, size: file.len() };
        Ok(Rc::clone(known.insert(Rc::new(exported))))
    }
}

pub(in crate::mirror) fn check_export(path: Option<&str>) -> Result<(), ClientError> {
    let Some(path) = path else {
        return Ok(());
    };
    if std::fs::metadata(path).is_ok_and(|file| !file.is_file()) {
        return Err(ClientError::usage(
            format!("--catalog-export: {path} is not a regular file"),
            "save the export in a file, which is read again whenever it changes",
        ));
    }
    Export::read(path).map(drop)
}

/// Names the exported tables below the source's prefix that no search finds.
pub(in crate::mirror) fn skip_unreachable(mirror: &Mirror<'_>) -> Result<(), ClientError> {
    let Some(path) = &mirror.args.catalog_export else {
        return Ok(());
    };
    let prefix = format!("s3://{}/{}", mirror.from.bucket, mirror.from.key(""));
    for (file, table) in Export::read(path)?.below(prefix) {
        if file.rsplit('/').nth(1) != Some("metadata") {
            let message = format!("its metadata file {file} is not in a folder named metadata");
            let why = ClientError::refused(409, "UnusablePath", &message);
            mirror.skip(
                &table.dotted(),
                &why.with_remedy("mirror it with that file as the source"),
            )?;
        }
    }
    Ok(())
}

/// `file` is the key of the metadata file to copy, in place of the folder's latest.
pub(in crate::mirror) fn in_folder<'a>(
    mirror: &'a Mirror<'a>,
    folders: Rc<Folders>,
    folder: TableRef,
    file: Option<String>,
) -> Box<dyn Table + 'a> {
    let bucket = TableRef::new(&folder.bucket, "");
    let prefix = match &file {
        Some(key) => key[..key.rfind('/').map_or(0, |at| at + 1)].to_owned(),
        None => folder.key("metadata/"),
    };
    let files = MetadataFiles::new(Folder::new(mirror, bucket.clone(), bucket).source, prefix);
    let named = file.map(|key| files.uri_of(&key));
    let warehouse = Rc::clone(&folders.warehouse);
    IcebergTable::boxed(mirror, warehouse, FolderTable { mirror, folders, folder, files, named })
}

/// SQL, Hive and Hadoop catalogs put a table into `NAMESPACE[.db]/TABLE`.
fn name_in_path(prefix: &str) -> Item {
    let mut parts = prefix.rsplit('/');
    let name = parts.next().unwrap_or_default().replace('.', "_");
    let namespace = parts.next().unwrap_or_default();
    let levels = namespace.strip_suffix(".db").unwrap_or(namespace).split('.');
    let mut levels: Vec<String> =
        levels.filter(|level| !level.is_empty()).map(str::to_owned).collect();
    if levels.is_empty() {
        levels.push("default".to_owned());
    }
    Item { kind: Kind::Table, levels, name: Some(name) }
}

fn name_of(uri: &str) -> &str {
    uri.rsplit('/').next().unwrap_or(uri)
}

fn names_of(files: &[Listed]) -> String {
    Vec::from_iter(files.iter().map(|file| name_of(&file.uri))).join(", ")
}

fn unconfirmed(message: &str, remedy: &str) -> ClientError {
    ClientError::refused(409, "CommitUnconfirmed", message).with_remedy(remedy)
}

impl FolderTable<'_> {
    fn exported(&self) -> Result<Option<Rc<Exported>>, ClientError> {
        self.mirror
            .args
            .catalog_export
            .as_deref()
            .map(|path| self.folders.exported(path))
            .transpose()
    }

    /// Returns the metadata file and the name that the export has for this folder.
    fn entry(&self, exported: &Exported) -> Result<(String, Item), ClientError> {
        let entry = exported.tables.below(self.files.folder()).next();
        entry.map(|(file, name)| (file.clone(), name.clone())).ok_or_else(|| {
            Stop::Gone.because("the catalog's export has no table in this folder").with_remedy(
                "export the catalog again; leave the folder of a dropped table out with --exclude",
            )
        })
    }

    /// Takes the user's word that these files, which follow the named one, are failed commits.
    fn confirmed(pointer: Pointer, failed: &[Listed], round: &Round) -> Latest {
        if !failed.is_empty() {
            let named = name_of(&pointer.file);
            let text = format!(
                "the catalog has {named}, so {} is taken for a failed commit",
                names_of(failed)
            );
            round.warn(Advice::FilesLeft, text);
        }
        Latest { pointer, going_back: GoingBack::OneFile }
    }

    async fn of_named(&self, file: &str, round: &Round) -> Result<Latest, ClientError> {
        let pointer = self.files.current_facts(file).await?.pointer.clone();
        match self.files.sequel(&pointer).await? {
            Sequel::Unconfirmed(failed) => Ok(Self::confirmed(pointer, &failed, round)),
            Sequel::Later(later) => {
                let message = format!(
                    "{} is not the catalog's latest file: there is {}",
                    name_of(file),
                    name_of(&later)
                );
                let remedy = "give the catalog's present metadata file, or the table's folder, as the source";
                round.unconfirmed.replace(Some(unconfirmed(&message, remedy)));
                Ok(Latest { pointer, going_back: GoingBack::Never })
            }
        }
    }

    /// Returns `None` if the table may have had a commit since the export.
    async fn of_export(
        &self,
        exported: &Exported,
        ours: Option<&Pointer>,
        round: &Round,
    ) -> Result<Option<Latest>, ClientError> {
        let (file, _) = self.entry(exported)?;
        let Some(facts) = available(self.files.current_facts(&file).await)? else {
            return Ok(None);
        };
        let exported_ms =
            exported.modified.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        // While writers run, an export can fall between a file and its commit. So only a single run undoes a followed file.
        let has_failed = |file: &Listed| {
            let is_followed =
                self.mirror.args.follow && ours.is_some_and(|ours| ours.stands_for(&file.uri));
            u128::from(file.modified_ms) < exported_ms && !is_followed
        };
        Ok(match self.files.sequel(&facts.pointer).await? {
            Sequel::Unconfirmed(failed) if failed.iter().all(has_failed) => {
                Some(Self::confirmed(facts.pointer.clone(), &failed, round))
            }
            Sequel::Unconfirmed(_) | Sequel::Later(_) => None,
        })
    }

    /// Returns the one of the unconfirmed files to follow, if any.
    async fn guess<'h>(
        &self,
        head: &'h Head,
        ours: Option<&Pointer>,
    ) -> Result<Option<&'h Listed>, ClientError> {
        let followed = head
            .unconfirmed
            .iter()
            .find(|file| ours.is_some_and(|ours| ours.stands_for(&file.uri)));
        let ([only], None, true) =
            (&head.unconfirmed[..], followed, self.mirror.args.newest_metadata)
        else {
            return Ok(followed);
        };
        let Some(committed) = &head.committed else {
            return Ok(Some(only));
        };
        // If a new schema lost, another would get its id and those of its columns, and shared versions would mix the two up.
        let before = self.files.facts(committed, 0).await?.last_schema_id;
        Ok((self.files.facts_of(only).await?.last_schema_id <= before).then_some(only))
    }

    async fn of_folder(
        &self,
        ours: Option<&Pointer>,
        round: &Round,
    ) -> Result<Latest, ClientError> {
        let head = Box::pin(self.files.head(ours)).await?;
        let head =
            head.ok_or_else(|| Stop::Gone.because("its folder has no numbered metadata file"))?;
        let guess = self.guess(&head, ours).await?;
        let names = names_of(&head.unconfirmed);
        let is_lone = head.unconfirmed.len() == 1;
        let args = self.mirror.args;
        let confirm = if args.catalog_export.is_some() { EXPORT_AGAIN } else { CONFIRM };
        let remedy = if is_lone && guess.is_none() && !args.newest_metadata {
            format!("pass --newest-metadata to follow it anyway; {confirm}")
        } else {
            confirm.to_owned()
        };
        let facts = match (guess, &head.committed) {
            (Some(file), _) => {
                let message = format!(
                    "the copy is at {}, which the catalog may not have committed",
                    name_of(&file.uri)
                );
                round.unconfirmed.replace(Some(unconfirmed(&message, &remedy)));
                self.files.facts_of(file).await?
            }
            (None, Some(file)) if head.unconfirmed.is_empty() => {
                self.files.current_facts(file).await?
            }
            (None, Some(file)) => {
                let message =
                    format!("the copy lacks {names}, which the catalog may not have committed");
                round.unconfirmed.replace(Some(unconfirmed(&message, &remedy)));
                round
                    .behind_since_ms
                    .set(head.unconfirmed.iter().map(|file| file.modified_ms).min());
                self.files.facts(file, 0).await?
            }
            (None, None) => {
                let message = format!(
                    "nothing is copied, because the catalog may not have committed {names}"
                );
                let error = ClientError::refused(409, "NoCommittedFile", &message);
                return Err(error.with_remedy(&format!(
                    "{remedy}; for a REST catalog such as Nessie, use --source-uri"
                )));
            }
        };
        Ok(Latest { pointer: facts.pointer.clone(), going_back: GoingBack::Never })
    }
}

#[async_trait(?Send)]
impl Origin for FolderTable<'_> {
    fn name(&self) -> Result<(Item, bool), ClientError> {
        if let Some(name) = &self.mirror.args.name {
            let item = Item::parse(name, Kind::Table);
            let wrong = || {
                ClientError::wrong_form(
                    format!("'{name}' is not a table's name"),
                    "--name NAMESPACE.TABLE",
                )
            };
            return Ok((item.ok_or_else(wrong)?, true));
        }
        match self.exported()? {
            Some(exported) => Ok((self.entry(&exported)?.1, true)),
            None => Ok((name_in_path(&self.folder.prefix), false)),
        }
    }

    async fn latest(&self, ours: Option<&Pointer>, round: &Round) -> Result<Latest, ClientError> {
        self.files.begin_round();
        round.unconfirmed.take();
        round.behind_since_ms.take();
        if let Some(file) = &self.named {
            return Box::pin(self.of_named(file, round)).await;
        }
        if let Some(exported) = self.exported()?
            && let Some(latest) = Box::pin(self.of_export(&exported, ours, round)).await?
        {
            return Ok(latest);
        }
        Box::pin(self.of_folder(ours, round)).await
    }

    async fn has(&self, _: &Item, _: &Pointer) -> Result<bool, ClientError> {
        Ok(false)
    }

    async fn name_of(&self, copy: &Pointer) -> Result<Option<Item>, ClientError> {
        let folder = format!("{}/metadata/", copy.location);
        let exported = self.exported()?;
        Ok(exported.and_then(|one| one.tables.below(folder).next().map(|(_, name)| name.clone())))
    }

    async fn vended(&self) -> Option<S3> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_gives_a_name() {
        for (path, name) in [
            ("warehouse/crm.db/customer", "crm.customer"),
            ("crm.eu/customer.v2", "crm.eu.customer_v2"),
            ("customer", "default.customer"),
        ] {
            assert_eq!(name_in_path(path).dotted(), name);
        }
    }
}
