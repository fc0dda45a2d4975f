//! Gzip compression of metadata files.

use crate::error::Error;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use lakeport_iceberg_format::METADATA_BYTES_MAX;
use std::io::{Read, Write};

/// Every gzip file begins with these bytes, and no JSON text does.
const MAGIC: [u8; 2] = [0x1f, 0x8b];

pub(crate) fn is_compressed(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Decompresses a file. To defuse compression bombs, the output stops one byte past the metadata
/// size limit, so that the parser rejects it.
pub(crate) fn decompress(compressed: &[u8]) -> Result<Vec<u8>, Error> {
    let limit = METADATA_BYTES_MAX as u64 + 1;
    let mut text = Vec::new();
    let read = GzDecoder::new(compressed).take(limit).read_to_end(&mut text);
    read.map_err(|error| {
        Error::invalid(format!("the metadata file can't be decompressed: {error}"))
    })?;
    Ok(text)
}

pub(crate) fn compress(text: &[u8]) -> std::io::Result<Vec<u8>> {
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
        let compressed = compress(&text).unwrap();
        assert!(is_compressed(&compressed) && !is_compressed(&text));
        assert!(compressed.len() < text.len() / 10);
        assert_eq!(decompress(&compressed).unwrap(), text);
        assert!(decompress(&compressed[..compressed.len() / 2]).is_err());
    }

    #[test]
    fn decompression_stops_at_the_size_limit() {
        let compressed = compress(&vec![b' '; 2 * METADATA_BYTES_MAX]).unwrap();
        assert!(compressed.len() < METADATA_BYTES_MAX / 20);
        // The extra byte makes the parser reject the text.
        assert_eq!(decompress(&compressed).unwrap().len(), METADATA_BYTES_MAX + 1);
    }
}
