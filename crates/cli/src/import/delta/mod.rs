//! Delta tables. The data files are uploaded first; one conditional write of a log entry then makes them visible.

mod log;
mod table;

pub(super) use log::check_columns;

use super::ids::{self, FILES_AT_ONCE};
use super::prepare::{DataFile, Preparation};
use super::{COMMIT_TRIES, Imported, Outcome, Progress, Upload};
use super::{back_off, exists, overtaken, prepare, refused, unsupported};
use crate::store::Store;
use crate::target::check_word;
use crate::{ClientError, Context, alias_of};
use bytes::Bytes;
use lakeport_env::{Randomness, SystemRandom};
use log::Added;
use reqwest::Method;
use table::Latest;
use uuid::Uuid;

/// The folder of a Delta table.
#[derive(Debug, PartialEq, Eq)]
struct Folder {
    alias: String,
    bucket: String,
    path: String,
}

/// Writes into a table's folder.
struct Writer<'a> {
    store: &'a Store,
    upload: Upload<'a>,
    folder: &'a Folder,
}

impl Folder {
    /// Parses `ALIAS/BUCKET/PATH`.
    fn parse(target: &str) -> Result<Self, ClientError> {
        let mut parts = target.trim_end_matches('/').splitn(3, '/');
        let (Some(alias), Some(bucket), Some(path)) = (parts.next(), parts.next(), parts.next())
        else {
            let remedy = "write table import FILE... ALIAS/BUCKET/PATH --format delta";
            return Err(ClientError::usage(
                format!("'{target}' is not a folder in a bucket"),
                remedy,
            ));
        };
        check_word("alias", alias)?;
        check_word("bucket", bucket)?;
        path.split('/')
            .try_for_each(|part| check_word("folder", part))?;
        Ok(Self {
            alias: alias.to_owned(),
            bucket: bucket.to_owned(),
            path: path.to_owned(),
        })
    }

    fn store(&self, context: &Context) -> Result<Store, ClientError> {
        Store::new(alias_of(&self.alias)?, &context.trust)
    }

    fn imported(&self, added: &[Added<'_>]) -> Imported {
        Imported {
            n_files: added.len(),
            n_bytes: added.iter().map(|file| file.size).sum(),
            location: format!("s3://{}/{}", self.bucket, self.path),
        }
    }
}

fn new_id() -> Uuid {
    Uuid::from_bytes(SystemRandom.uuid_bytes())
}

fn progress_of(files: &[DataFile], context: &Context) -> Progress {
    Progress::new(files.iter().map(|file| file.size).sum(), context.out)
}

pub(super) async fn create(name: &str, preparation: Preparation, context: &Context) -> Outcome {
    let folder = Folder::parse(name)?;
    let store = folder.store(context)?;
    let log = format!("{}/_delta_log/", folder.path);
    if Upload::new(&store, &folder.bucket, &progress_of(&[], context))
        .has_any(&log)
        .await?
    {
        return Err(exists(name));
    }
    let prepared = prepare(preparation).await?;
    let progress = progress_of(&prepared.files, context);
    let writer = Writer::new(&store, &folder, &progress);
    let added = writer.upload_files(&prepared.files).await?;
    let entry = log::first_entry(new_id(), store.now().0, &prepared.columns, &added)?;
    if !writer.write_version(0, entry.into()).await? {
        return Err(exists(name));
    }
    let imported = folder.imported(&added);
    Ok((prepared, Some(imported)))
}

pub(super) async fn append(name: &str, mut preparation: Preparation, context: &Context) -> Outcome {
    let folder = Folder::parse(name)?;
    let base = Latest::read(folder.store(context)?, &folder).await?;
    preparation.table = Some(base.target().map_err(|why| unsupported(name, &why))?);
    let is_dry = preparation.is_dry;
    let prepared = prepare(preparation).await?;
    if is_dry {
        return Ok((prepared, None));
    }
    let (store, progress) = (
        folder.store(context)?,
        progress_of(&prepared.files, context),
    );
    let writer = Writer::new(&store, &folder, &progress);
    let added = writer.upload_files(&prepared.files).await?;
    for n_tries in 0..COMMIT_TRIES {
        let latest = Latest::read(folder.store(context)?, &folder).await?;
        if (&latest.protocol, &latest.metadata) != (&base.protocol, &base.metadata) {
            return Err(overtaken(
                name,
                "its schema or properties changed during the import",
            ));
        }
        let now_ms = store.now().0;
        let entry = log::append_entry(
            latest.version,
            now_ms,
            latest.next_commit_time(now_ms),
            &added,
        );
        if writer
            .write_version(latest.version + 1, entry.into())
            .await?
        {
            let imported = folder.imported(&added);
            return Ok((prepared, Some(imported)));
        }
        back_off(n_tries).await;
    }
    Err(overtaken(
        name,
        &format!("other writers came first {COMMIT_TRIES} times"),
    ))
}

impl<'a> Writer<'a> {
    fn new(store: &'a Store, folder: &'a Folder, progress: &'a Progress) -> Self {
        let upload = Upload::new(store, &folder.bucket, progress);
        Self {
            store,
            upload,
            folder,
        }
    }

    async fn upload_files<'f>(&self, files: &'f [DataFile]) -> Result<Vec<Added<'f>>, ClientError> {
        let mut added = Vec::with_capacity(files.len());
        for files in files.chunks(FILES_AT_ONCE) {
            let mut contents = Vec::with_capacity(files.len());
            for file in files {
                let content = ids::content(file, None)?;
                let name = format!("part-{:05}-{}.parquet", added.len(), new_id());
                let (size, footer) = (content.len(), &file.footer);
                contents.push((content, format!("{}/{name}", self.folder.path)));
                added.push(Added { name, size, footer });
            }
            self.upload.put_all(&contents).await?;
        }
        Ok(added)
    }

    /// Writes the log entry of a version; `false` if another writer has that version. Unless the write plainly succeeds, the
    /// stored entry decides: a request that was sent twice is refused the second time because of its own first.
    async fn write_version(&self, version: u64, entry: Bytes) -> Result<bool, ClientError> {
        let key = format!("{}/_delta_log/{version:020}.json", self.folder.path);
        let Err(error) = self.upload.put(&key, entry.clone(), true).await else {
            return Ok(true);
        };
        let stored = match self
            .upload
            .send(Method::GET, &key, &[], &[], Bytes::new())
            .await
        {
            Ok(response) => self.store.body(response).await,
            Err(unread) => Err(unread),
        };
        let is_conflict = matches!(
            error,
            ClientError::Refused {
                status: 409 | 412,
                ..
            }
        );
        match stored {
            Ok(stored) => Ok(stored == entry),
            Err(unread) if is_conflict && unread.code() == "NoSuchKey" => Ok(false),
            Err(_)
                if !is_conflict
                    && matches!(
                        error,
                        ClientError::Refused {
                            status: 400..500,
                            ..
                        }
                    ) =>
            {
                Err(error)
            }
            Err(_) => Err(refused(
                500,
                "OutcomeUnknown",
                format!(
                    "it is not known whether version {version} of the table was committed: {error}"
                ),
                &format!(
                    "run the command again only if s3://{}/{key} is missing or was written by another writer",
                    self.folder.bucket
                ),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_of_buckets() {
        let folder = Folder::parse("here/analytics/hr/employees/").unwrap();
        assert_eq!(folder.alias, "here");
        assert_eq!(folder.bucket, "analytics");
        assert_eq!(folder.path, "hr/employees");
        for bad in [
            "",
            "here",
            "here/analytics",
            "here//x",
            "here/b/../x",
            "here/b/a//x",
        ] {
            assert_eq!(Folder::parse(bad).unwrap_err().exit_code(), 2, "{bad}");
        }
    }
}
