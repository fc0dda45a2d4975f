use crate::extent::MacKey;
use lakeport_env::ALIGN;

/// Where the MAC of a page stands.
pub(crate) const MAC_AT: usize = ALIGN - 32;

/// Ends a page with its MAC: BLAKE3 over all bytes before it, keyed by the drive's own key.
pub(crate) fn seal(page: &mut [u8], key: &MacKey) {
    let mac = blake3::keyed_hash(key.expose(), &page[..MAC_AT]);
    page[MAC_AT..ALIGN].copy_from_slice(mac.as_bytes());
}

/// Whether a page ends with its MAC.
pub(crate) fn is_sealed(page: &[u8], key: &MacKey) -> bool {
    let Some(page) = page.get(..ALIGN) else {
        return false;
    };
    let mac: [u8; 32] = page[MAC_AT..].try_into().expect("32 bytes");
    // blake3's comparison takes the same time wherever the difference is.
    blake3::keyed_hash(key.expose(), &page[..MAC_AT]) == blake3::Hash::from_bytes(mac)
}
