//! The names of generated files in URLs.

use crate::cache::unavailable;
use crate::context::Context;
use crate::entry::Entry;
use crate::resources::Resources;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lakeport_gateway::Sealer;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::ShareHistory;
use lakeport_sharing_policy::internal;
use lakeport_table_read::Error;
use std::sync::Arc;

/// The longest entry in a URL, before base64. Proxies take request lines of 8 KiB.
const SEALED_BYTES_MAX: usize = 5 * 1_024;

impl Context {
    /// The name of a rewritten file in its URL. If the cache lacks its entry, the name carries that, sealed: it has the
    /// source's path and partition values.
    pub fn url_name(&self, id: &str, entry: &Entry, is_stored: bool) -> Result<String, Error> {
        let name = format!("{id}-{}.parquet", entry.served_etag());
        if is_stored || entry.size == 0 {
            return Ok(name);
        }
        let entry = Entry { stats: String::new(), ..entry.clone() };
        let text = serde_json::to_vec(&entry).map_err(internal)?;
        let sealer = entry_sealer(&self.resources, self.options.share_history);
        let sealed = sealer.seal(&purpose(id), &text);
        if sealed.len() > SEALED_BYTES_MAX {
            return Err(unavailable(
                "it can't be written, and a file's path and deletion vector are too long for a URL",
            ));
        }
        Ok(format!("{name}/{}.parquet", URL_SAFE_NO_PAD.encode(sealed)))
    }
}

/// Encrypts the entries that URLs carry. Only a URL's signature vouches for them.
fn entry_sealer(resources: &Resources, history: Option<ShareHistory>) -> Sealer {
    let key = resources.lasting_key(history, "lakeport entries in URLs");
    Sealer::new(&key, Arc::clone(resources.cache.gateway.random()))
}

/// Returns the entry that a URL carries.
pub fn unseal_entry(
    resources: &Resources,
    view: &ControlView,
    id: &str,
    text: &str,
) -> Option<Entry> {
    let sealed = URL_SAFE_NO_PAD.decode(text.strip_suffix(".parquet")?).ok()?;
    let text = entry_sealer(resources, view.share_history()).open(&purpose(id), &sealed).ok()?;
    serde_json::from_slice(text.expose()).ok()
}

fn purpose(id: &str) -> String {
    format!("rewritten-file/{id}")
}
