//! How lines get their URLs, so that goldens need no keys.

/// Appends URLs of a table's objects to a line. They need no escaping in JSON.
pub(crate) trait UrlOf {
    /// The URL of a key.
    fn url(&self, out: &mut Vec<u8>, key: &str);
    /// The URL of a key in another bucket that the table may have files in.
    fn url_in(&self, out: &mut Vec<u8>, bucket: &str, key: &str);
    /// The URL of a rewritten file.
    fn rewritten_url(&self, out: &mut Vec<u8>, path: &str);
    /// The URL of a virtual deletion vector.
    fn vector_url(&self, out: &mut Vec<u8>, path: &str);
    /// When the URLs end, in milliseconds since the epoch.
    fn expiry_ms(&self) -> u64;
}
