//! How lines get their URLs, so that goldens need no keys.

/// Makes URLs of a table's objects.
pub(crate) trait UrlOf {
    /// The URL of a key.
    fn url(&self, key: &str) -> String;
    /// The URL of a key in another bucket that the table may have files in.
    fn url_in(&self, bucket: &str, key: &str) -> String;
    /// The URL of a rewritten file.
    fn rewritten_url(&self, path: &str) -> String;
    /// The URL of a virtual deletion vector.
    fn vector_url(&self, path: &str) -> String;
    /// When the URLs end, in milliseconds since the epoch.
    fn expiry_ms(&self) -> u64;
}
