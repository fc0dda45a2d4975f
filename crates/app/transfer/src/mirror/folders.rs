//! Decides for each table in the source's folders whether it is mirrored, and where to.

use super::discovery::Search;
use super::round::Identity;
use super::rounds::Follower;
use super::skipped::{Reason, Skip};
use super::{Mirror, delta, iceberg};
use lakeport_client::ClientError;
use lakeport_diagnostics::shell_word;
use lakeport_table_read::{TableKind, TableRef};
use std::cell::OnceCell;
use std::rc::Rc;

/// A source that is given by its path.
pub(super) struct Folders<'a> {
    mirror: &'a Mirror<'a>,
    readers: &'a delta::Readers,
    /// The target's catalog, once an Iceberg table has needed it.
    warehouse: OnceCell<Rc<iceberg::Folders>>,
}

/// Returns the table's folder, if a key is that of an Iceberg metadata file.
fn folder_of_metadata_file(key: &str) -> Option<&str> {
    let (parent, name) = key.rsplit_once('/').unwrap_or(("", key));
    let folder = match parent.rsplit_once('/').unwrap_or(("", parent)) {
        (folder, "metadata") => folder,
        _ => parent,
    };
    name.contains(".metadata.json").then_some(folder)
}

impl<'a> Folders<'a> {
    pub(super) fn new(mirror: &'a Mirror<'a>, readers: &'a delta::Readers) -> Self {
        Self { mirror, readers, warehouse: OnceCell::new() }
    }

    /// Returns the tables that are not followed yet, and names what it skips.
    pub(super) async fn discover(&self) -> Result<Vec<Follower<'a>>, ClientError> {
        let mirror = self.mirror;
        let from = &mirror.from;
        if let Some(folder) = folder_of_metadata_file(&from.prefix) {
            let folder = TableRef::new(&from.bucket, folder);
            return Ok(vec![self.iceberg(folder, Some(from.prefix.clone())).await?]);
        }
        let known = mirror.followed_paths.borrow().clone();
        let search = Search {
            s3: &mirror.transfer.source,
            root: from,
            excluded: &mirror.args.exclude,
            known: &known,
            parallel: mirror.args.parallel.into(),
        };
        let findings = search.run().await?;
        if mirror.args.name.is_some()
            && known.is_empty()
            && findings.tables.get("") != Some(&TableKind::Iceberg)
        {
            return Err(ClientError::usage(
                format!("--name is for one Iceberg table, and {from} is not the folder of one"),
                "give the table's folder or metadata file as the source; Delta tables get names with --register",
            ));
        }
        let mut skips = Vec::new();
        for (path, error) in findings.unlistable {
            let message = format!("the folder can't be listed: {error}");
            let remedy = match error.exit_code() {
                4 => "let the source's key list it",
                _ => "run the command again",
            };
            let why = ClientError::refused(409, error.code(), &message).with_remedy(remedy);
            skips.push(Skip { path, kind: None, why });
        }
        let mut followers = Vec::new();
        for (path, kind) in findings.tables {
            match self.follower(&path, kind).await {
                Ok(follower) => {
                    mirror.followed_paths.borrow_mut().insert(path);
                    followers.push(follower);
                }
                Err(why) => skips.push(Skip { path, kind: Some(kind), why }),
            }
        }
        mirror.skip_folders(skips)?;
        iceberg::skip_unreachable(mirror)?;
        Ok(followers)
    }

    async fn follower(&self, path: &str, kind: TableKind) -> Result<Follower<'a>, ClientError> {
        let mirror = self.mirror;
        if path.starts_with('/') || path.contains("//") {
            let message = "its path has a folder with an empty name";
            return Err(Reason::UnusablePath.because(message, "move it to another path"));
        }
        let source = TableRef::new(&mirror.from.bucket, &mirror.from.key(path));
        match kind {
            TableKind::Delta => {
                let target = TableRef::new(&mirror.to.bucket, &mirror.to.key(path));
                let table = delta::table(mirror, self.readers, source.clone(), target.clone());
                let identity = Identity { id: String::new(), source, target };
                Ok(Follower::of_folder(mirror, table, kind, identity))
            }
            TableKind::Iceberg => {
                if !path.is_empty() {
                    self.check_no_other_mirror(&source)?;
                }
                self.iceberg(source, None).await
            }
            other => Err(Reason::UnsupportedFormat.because(
                &format!("it is a {} table, and only Delta and Iceberg are mirrored", other.name()),
                "copy its files with `lakeport cp --recursive` while nobody writes them",
            )),
        }
    }

    /// A catalog knows better than the folder which metadata file is committed, so a search leaves its tables to it.
    fn check_no_other_mirror(&self, folder: &TableRef) -> Result<(), ClientError> {
        let own = format!("/{}/{}", folder.bucket, folder.prefix);
        match self.mirror.reporter.earlier(&folder.prefix) {
            Some(earlier)
                if folder.bucket == self.mirror.to.bucket && !earlier.source.ends_with(&own) =>
            {
                Err(Reason::OtherMirror.because(
                    &format!("another mirror copies it, from {}", earlier.source),
                    "end that one with `lakeport table mirrors --end`",
                ))
            }
            _ => Ok(()),
        }
    }

    /// The metadata of an Iceberg table has absolute paths, so the copy has the bucket and the folder of the source.
    async fn iceberg(
        &self,
        folder: TableRef,
        file: Option<String>,
    ) -> Result<Follower<'a>, ClientError> {
        let mirror = self.mirror;
        let to = &mirror.to;
        let place = shell_word(&format!("{}/{}", mirror.alias, folder.bucket));
        let create = format!("lakeport table warehouse create {place}");
        let is_same_path = ["", &mirror.from.prefix, &folder.prefix].contains(&to.prefix.as_str());
        if to.bucket != folder.bucket || !is_same_path {
            let message = "an Iceberg table must keep its bucket's name and its path";
            let source = shell_word(&mirror.args.source);
            let remedy = format!(
                "run `{create} --ignore-existing` and `lakeport table mirror {source} {place}`"
            );
            return Err(Reason::NoWarehouse.because(message, &remedy));
        }
        let warehouse = match self.warehouse.get() {
            Some(warehouse) => warehouse,
            None => match iceberg::Folders::open(mirror.context, mirror.alias, to.bucket.clone())
                .await
            {
                Ok(opened) => self.warehouse.get_or_init(|| Rc::new(opened)),
                Err(error) if error.exit_code() == 5 => {
                    let message =
                        format!("it is an Iceberg table, and '{}' is no warehouse", to.bucket);
                    let remedy = format!("run `{create} --upgrade-existing`");
                    return Err(Reason::NoWarehouse.because(&message, &remedy));
                }
                Err(error) => return Err(error),
            },
        };
        let table = iceberg::in_folder(mirror, Rc::clone(warehouse), folder.clone(), file);
        let identity = Identity { id: String::new(), source: folder.clone(), target: folder };
        Ok(Follower::of_folder(mirror, table, TableKind::Iceberg, identity))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metadata_file_names_the_folder_of_its_table() {
        for (key, expected) in [
            ("a/t/metadata/v1.metadata.json", Some("a/t")),
            ("metadata/00001-x.gz.metadata.json", Some("")),
            ("a/t/v1.metadata.json.gz", Some("a/t")),
            ("a/t/metadata", None),
            ("", None),
        ] {
            assert_eq!(folder_of_metadata_file(key), expected, "{key}");
        }
    }
}
