//! Finds the inputs that name objects of a store: `ALIAS/BUCKET/KEY`, unless that is a local path too.

use crate::s3::RemoteTables;
use crate::store::Store;
use crate::target::check_word;
use crate::{ClientError, Context, alias_of};
use lakeport_table_import::{ObjectInput, is_pattern};
use std::path::Path;
use std::sync::Arc;

/// The inputs that are objects, and their stores.
#[derive(Default)]
pub(super) struct Objects {
    pub(super) inputs: Vec<ObjectInput>,
    /// By alias.
    stores: Vec<(String, Arc<RemoteTables>)>,
}

/// A pattern is local if the folder before its first wildcard exists.
fn is_local(word: &str) -> bool {
    let literal = word.split(['*', '?', '[']).next().unwrap_or_default();
    let folder = literal.rsplit_once('/').map_or(".", |(folder, _)| folder);
    Path::new(word).symlink_metadata().is_ok() || (is_pattern(word) && Path::new(folder).is_dir())
}

impl Objects {
    /// `table` is the table's name, which begins with its alias, or is empty.
    pub(super) fn among(
        words: &[String],
        table: &str,
        context: &Context,
    ) -> Result<Self, ClientError> {
        let table_alias = alias_of(table.split('/').next().unwrap_or_default());
        let mut found = Self::default();
        for word in words.iter().filter(|word| !is_local(word)) {
            let Some((name, path)) = word.split_once('/') else {
                continue;
            };
            let Ok(alias) = alias_of(name) else {
                continue;
            };
            let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
            check_word("bucket", bucket)?;
            let is_in_table_store = table_alias.as_ref().is_ok_and(|own| own.url == alias.url);
            let store = match found.stores.iter().find(|(known, _)| known == name) {
                Some((_, store)) => Arc::clone(store),
                None => {
                    let store = Store::new(alias, &context.trust)?;
                    let store = Arc::new(RemoteTables::new(store, None));
                    found.stores.push((name.to_owned(), Arc::clone(&store)));
                    store
                }
            };
            found.inputs.push(ObjectInput {
                word: word.clone(),
                store,
                bucket: bucket.to_owned(),
                key: key.to_owned(),
                is_in_table_store,
            });
        }
        Ok(found)
    }

    /// The error that the import ends with: a store's own, if it refused a request for an input.
    pub(super) fn explain(&self, error: ClientError) -> ClientError {
        let mut stores = self.stores.iter();
        let own = stores.find_map(|(_, store)| store.take_refusal());
        own.unwrap_or(error)
    }
}
