//! Rules for column bounds that all writers of manifests and logs share.

/// Longest text or bytes of a bound. A longer one tells files apart no better, and is copied into the metadata of each.
pub(crate) const BOUND_BYTES_MAX: usize = 32;

/// A big-endian number without the leading bytes that only repeat its sign, as Iceberg stores decimals.
pub(crate) fn shortest(mut bytes: &[u8]) -> &[u8] {
    while let [first, next, ..] = bytes
        && ((*first == 0 && *next < 0x80) || (*first == 0xff && *next >= 0x80))
    {
        bytes = &bytes[1..];
    }
    bytes
}
