//! Signs the URLs of data files.

use lakeport_gateway::{
    FileEndpoints, FileUrl, Grant, PreparedUrls, REWRITTEN_FILES, UrlSigner, VIRTUAL_VECTORS,
};
use lakeport_metadata::control::Holders;
use lakeport_table_read::{TableRef, VirtualVector};
use lakeport_types::NodeId;
use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;

/// What the data-file URLs of one query have in common.
pub(crate) struct Signing {
    pub(crate) signer: UrlSigner,
    pub(crate) endpoints: FileEndpoints,
    /// What they stand for. The answer that lists them ends with it, too.
    pub(crate) grant: Grant,
    pub(crate) expires_s: u64,
    pub(crate) bucket: String,
    pub(crate) holders: Holders,
    /// The holders that can generate the rewritten files which this node lists.
    pub(crate) holders_of_copies: Holders,
    /// This node, which is named when no worker is known to be up.
    pub(crate) node: NodeId,
}

/// Makes the data-file URLs of one query. Each names the holder of its file.
pub(crate) struct FileSigner {
    pub(crate) signing: Signing,
    expiry_ms: u64,
    own: BucketUrls,
    /// For the files of a shallow clone in other buckets.
    buckets: HashMap<String, BucketUrls>,
}

struct BucketUrls {
    grant: Grant,
    /// Prepared on first use, since a small table names few nodes of a large cluster.
    by_node: BTreeMap<NodeId, OnceLock<Box<PreparedUrls>>>,
}

impl BucketUrls {
    fn new(signing: &Signing, grant: Grant) -> Self {
        let nodes = signing.holders.nodes().iter().chain([&signing.node]);
        Self { grant, by_node: nodes.map(|node| (*node, OnceLock::new())).collect() }
    }

    /// The URLs that name the holder of an object.
    fn at_holder(&self, signing: &Signing, bucket: &str, key: &str) -> &PreparedUrls {
        self.at_node(signing, signing.holders.of(bucket, key))
    }

    /// The URLs that name one of the holders, or else this node.
    fn at_node(&self, signing: &Signing, holder: Option<NodeId>) -> &PreparedUrls {
        let holder = holder.unwrap_or(signing.node);
        let prepare = || {
            Box::new(signing.signer.prepare(&FileUrl {
                endpoint: &signing.endpoints.of(holder),
                path: "",
                grant: self.grant,
                expires_s: signing.expires_s,
                holder,
            }))
        };
        self.by_node[&holder].get_or_init(prepare).as_ref()
    }
}

impl FileSigner {
    pub(crate) fn new(signing: Signing) -> Self {
        Self {
            expiry_ms: signing.signer.expiry_ms(signing.expires_s),
            own: BucketUrls::new(&signing, signing.grant),
            buckets: HashMap::new(),
            signing,
        }
    }

    /// Gives further URLs the date of this signer.
    pub(crate) fn renew(&mut self, signer: UrlSigner) {
        self.expiry_ms = signer.expiry_ms(self.signing.expires_s);
        self.signing.signer = signer;
        for urls in self.buckets.values_mut().chain([&mut self.own]) {
            *urls = BucketUrls::new(&self.signing, urls.grant);
        }
    }

    /// Prepares URLs of another bucket, whose index group has a commit order of its own.
    pub(crate) fn add_bucket(&mut self, bucket: &str, commit_order: u64) {
        let grant = Grant { commit_order, ..self.signing.grant };
        self.buckets.insert(bucket.to_owned(), BucketUrls::new(&self.signing, grant));
    }

    /// Appends the URL of a key to a line. URLs need no escaping in JSON.
    pub(crate) fn url(&self, out: &mut Vec<u8>, key: &str) {
        let bucket = self.signing.bucket.as_str();
        self.own.at_holder(&self.signing, bucket, key).write(out, &["/", bucket, "/", key]);
    }

    /// The same for a key in another bucket that the table may have files in.
    pub(crate) fn url_in(&self, out: &mut Vec<u8>, bucket: &str, key: &str) {
        let urls = self.buckets.get(bucket).unwrap_or(&self.own);
        urls.at_holder(&self.signing, bucket, key).write(out, &["/", bucket, "/", key]);
    }

    /// Names the holder of `source`, the table's file that this one is derived from. So all views of a file share its node's
    /// local copies.
    pub(crate) fn rewritten_url(
        &self,
        out: &mut Vec<u8>,
        path: &str,
        table: &TableRef,
        source: &str,
    ) {
        let (bucket, key) = table.in_other_bucket(source).unwrap_or_else(|| {
            (self.signing.bucket.as_str(), table.resolve(source).unwrap_or_default())
        });
        let holder = self.signing.holders_of_copies.of(bucket, &key);
        self.own.at_node(&self.signing, holder).write(out, &[REWRITTEN_FILES, path]);
    }

    /// Names the holder of the object that the vector is cut out of, or of the data file that it is computed for.
    pub(crate) fn vector_url(&self, out: &mut Vec<u8>, path: &str) {
        let vector = VirtualVector::parse(path);
        let of_delta = vector.as_ref().and_then(VirtualVector::delta_object);
        let own = self.signing.bucket.as_str();
        let (bucket, key) = match (&of_delta, &vector) {
            (Some((bucket, key)), _) => (bucket.as_str(), key.as_str()),
            (_, Some(VirtualVector::Stored { key, .. })) => (own, key.as_str()),
            (_, Some(VirtualVector::Gathered { file, .. })) => (own, file.key.as_str()),
            (None, None) => (own, path),
        };
        let urls = self.own.at_holder(&self.signing, bucket, key);
        urls.write(out, &[VIRTUAL_VECTORS, path]);
    }

    /// When the URLs expire, in milliseconds since the epoch.
    pub(crate) fn expiry_ms(&self) -> u64 {
        self.expiry_ms
    }
}
