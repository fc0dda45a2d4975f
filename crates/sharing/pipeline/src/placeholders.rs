//! Serves the URLs of placeholders, by generating their files again.

use crate::granted::Granted;
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream;
use futures::stream::{BoxStream, StreamExt};
use lakeport_gateway::{Gateway, VirtualFile};
use lakeport_sharing_files::{PLACEHOLDER_PREFIX, Placeholder, Plan, gone};
use lakeport_sharing_history::Versions;
use lakeport_sharing_policy::{Arguments, KeptTypes, NeededLayout, today};
use lakeport_table_read::{At, Error};
use lakeport_types::{ByteRange, ErrorClass};
use std::io;

/// Generates the placeholder whose name is [`PLACEHOLDER_PREFIX`] and then `name`.
pub(crate) async fn download_placeholder(
    versions: &Versions,
    gateway: &Gateway,
    granted: &Granted,
    name: &str,
) -> Result<Box<dyn VirtualFile>, Error> {
    let [version, is_change_data, hash, _] = name.splitn(4, '-').collect::<Vec<_>>()[..] else {
        return Err(gone(name));
    };
    let table = &granted.table;
    let version = version.parse().map_err(|_| gone(name))?;
    let arguments = Arguments::new(&table.options, None, today(gateway))?;
    let mut rules = versions.rules(&granted.view, granted.share, table, arguments).await?;
    // So an Iceberg table has the layout that a query gives it.
    rules.needs_partitions = true;
    let mut failure = gone(name);
    let layouts = [NeededLayout::Any, NeededLayout::Plain, NeededLayout::SelfContained];
    // The changes of an Iceberg table are listed with its latest schema.
    let forms = [At::Version(version), At::Latest].map(|at| layouts.map(|layout| (at, layout)));
    for &(at, layout) in forms.as_flattened() {
        rules.arguments.layout = layout;
        let generate = async {
            let snapshot = versions.open_source(&table.source, &rules, at).await?;
            for kept in KeptTypes::all() {
                rules.arguments.kept_types = kept;
                let file = Placeholder::new(
                    &Plan::of(&snapshot, &rules)?,
                    &rules,
                    is_change_data == "true",
                )?;
                if file.hash == hash {
                    let location =
                        (snapshot.table.bucket.clone(), snapshot.table.key(PLACEHOLDER_PREFIX));
                    return Ok(Some(Download { bytes: file.bytes, location }));
                }
            }
            Ok::<_, Error>(None)
        };
        match generate.await {
            Ok(Some(download)) => return Ok(Box::new(download)),
            Ok(None) => {}
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

struct Download {
    bytes: Bytes,
    /// A bucket and a key in the table's location.
    location: (String, String),
}

#[async_trait]
impl VirtualFile for Download {
    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn source(&self) -> (&str, &str) {
        (&self.location.0, &self.location.1)
    }

    async fn read(
        &self,
        range: ByteRange,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, ErrorClass> {
        let at = |offset| usize::try_from(offset).map_err(|_| ErrorClass::Internal);
        Ok(stream::iter([Ok(self.bytes.slice(at(range.start)?..at(range.end)?))]).boxed())
    }
}
