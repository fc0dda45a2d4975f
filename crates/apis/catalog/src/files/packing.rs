//! Gzip compression of metadata files.

use crate::error::Error;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use lakeport_iceberg_format::METADATA_BYTES_MAX;
use std::io::{Read, Write};

/// Every gzip file begins with these bytes, and no JSON text does.
const MAGIC: [u8; 2] = [0x1f, 0x8b];

pub(crate) fn is_packed(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Decompresses a file. To defuse compression bombs, the output stops one byte past the metadata
/// size limit, so that the parser rejects it.
///
/// # Errors
/// The gzip data is corrupt.
pub(crate) fn unpack(packed: &[u8]) -> Result<Vec<u8>, Error> {
    let limit = METADATA_BYTES_MAX as u64 + 1;
    let mut text = Vec::new();
    let read = GzDecoder::new(packed).take(limit).read_to_end(&mut text);
    read.map_err(|error| {
        Error::invalid(format!("the metadata file can't be decompressed: {error}"))
    })?;
    Ok(text)
}

pub(crate) fn pack(text: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text)?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip() {
        let text = br#"{"format-version": 2}"#.repeat(1_000);
        let packed = pack(&text).unwrap();
        assert!(is_packed(&packed) && !is_packed(&text));
        assert!(packed.len() < text.len() / 10);
        assert_eq!(unpack(&packed).unwrap(), text);
        assert!(unpack(&packed[..packed.len() / 2]).is_err());
    }

    #[test]
    fn a_bomb_is_not_unpacked() {
        let packed = pack(&vec![b' '; 2 * METADATA_BYTES_MAX]).unwrap();
        assert!(packed.len() < METADATA_BYTES_MAX / 20);
        // The extra byte makes the parser reject the text.
        assert_eq!(unpack(&packed).unwrap().len(), METADATA_BYTES_MAX + 1);
    }
}
