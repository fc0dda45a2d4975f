use super::holders::HolderFinder;
use lakeport_gateway::{
    FileEndpoints, FileUrl, Grant, PreparedUrls, REWRITTEN_FILES, UrlSigner, VIRTUAL_VECTORS,
};
use lakeport_types::NodeId;
use std::collections::HashMap;

/// What the data-file URLs of one query have in common.
pub(crate) struct Signing {
    pub(crate) signer: UrlSigner,
    pub(crate) endpoints: FileEndpoints,
    /// What they stand for. The answer that lists them ends with it, too.
    pub(crate) grant: Grant,
    pub(crate) expires_s: u64,
    pub(crate) bucket: String,
    /// This node, which is named when no holder is known.
    pub(crate) node: NodeId,
}

/// Makes the data-file URLs of one query. Each names a node that holds the file, as far as these are known.
pub(crate) struct FileSigner {
    pub(crate) signing: Signing,
    expiry_ms: u64,
    /// `None` when there is no other node.
    finder: Option<HolderFinder>,
    /// Of the files at hand.
    holders: HashMap<String, NodeId>,
    /// URLs that name this node, and those that name others.
    own: PreparedUrls,
    others: HashMap<NodeId, PreparedUrls>,
    /// For the files of a shallow clone in other buckets.
    buckets: HashMap<String, PreparedUrls>,
}

impl Signing {
    fn prepare(&self, holder: NodeId) -> PreparedUrls {
        self.prepare_for(holder, self.grant)
    }

    fn prepare_for(&self, holder: NodeId, grant: Grant) -> PreparedUrls {
        self.signer.prepare(&FileUrl {
            endpoint: &self.endpoints.of(holder),
            path: "",
            grant,
            expires_s: self.expires_s,
            holder,
        })
    }
}

impl FileSigner {
    pub(super) fn new(signing: Signing, finder: Option<HolderFinder>) -> Self {
        Self {
            expiry_ms: signing.signer.expiry_ms(signing.expires_s),
            own: signing.prepare(signing.node),
            others: HashMap::new(),
            buckets: HashMap::new(),
            holders: HashMap::new(),
            signing,
            finder,
        }
    }

    /// Prepares URLs of another bucket, whose index group has a commit order of its own.
    pub(super) fn add_bucket(&mut self, bucket: &str, commit_order: u64) {
        let grant = Grant { commit_order, ..self.signing.grant };
        let urls = self.signing.prepare_for(self.signing.node, grant);
        self.buckets.insert(bucket.to_owned(), urls);
    }

    /// Whether [`Self::look_up`] is of any use.
    pub(super) fn has_choice(&self) -> bool {
        self.finder.is_some()
    }

    /// Finds out which nodes to name for the files that are signed next.
    pub(super) async fn look_up(&mut self, keys: Vec<String>) {
        let Some(finder) = &mut self.finder else {
            return;
        };
        self.holders = finder.find(keys).await;
        for holder in self.holders.values() {
            if *holder != self.signing.node && !self.others.contains_key(holder) {
                let urls = self.signing.prepare(*holder);
                self.others.insert(*holder, urls);
            }
        }
    }

    /// Appends the URL of a key to a line. URLs need no escaping in JSON.
    pub(crate) fn url(&self, out: &mut Vec<u8>, key: &str) {
        let holder = self.holders.get(key);
        let urls = holder.and_then(|holder| self.others.get(holder));
        let path = ["/", &self.signing.bucket, "/", key];
        urls.unwrap_or(&self.own).write(out, &path);
    }

    /// The same for a key in another bucket that the table may have files in.
    pub(crate) fn url_in(&self, out: &mut Vec<u8>, bucket: &str, key: &str) {
        let urls = self.buckets.get(bucket).unwrap_or(&self.own);
        urls.write(out, &["/", bucket, "/", key]);
    }

    pub(crate) fn rewritten_url(&self, out: &mut Vec<u8>, path: &str) {
        self.own.write(out, &[REWRITTEN_FILES, path]);
    }

    /// Names this node: it has just looked at the deletes, and any other can do so too.
    pub(crate) fn vector_url(&self, out: &mut Vec<u8>, path: &str) {
        self.own.write(out, &[VIRTUAL_VECTORS, path]);
    }

    /// When the URLs expire, in milliseconds since the epoch.
    pub(crate) fn expiry_ms(&self) -> u64 {
        self.expiry_ms
    }
}
