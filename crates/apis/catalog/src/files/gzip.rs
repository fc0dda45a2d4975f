//! Gzip compression of metadata files.

use crate::error::Error;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use lakeport_iceberg_format::METADATA_BYTES_MAX;
use std::io::{self, Read, Write};

/// Every gzip file begins with these bytes, and no JSON text does.
const MAGIC: [u8; 2] = [0x1f, 0x8b];

pub(crate) fn is_compressed(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Returns the length of a file's content, without keeping it. To defuse compression bombs, it fails as soon as that
/// exceeds the limit for metadata.
pub(crate) fn decompressed_length(compressed: &[u8]) -> Result<usize, Error> {
    let mut content = GzDecoder::new(compressed).take(METADATA_BYTES_MAX as u64 + 1);
    let length = io::copy(&mut content, &mut io::sink()).map_err(damaged)?;
    usize::try_from(length).ok().filter(|length| *length <= METADATA_BYTES_MAX).ok_or_else(|| {
        Error::invalid(format!("too long: the limit is {METADATA_BYTES_MAX} bytes, uncompressed"))
    })
}

/// Decompresses a file whose [`decompressed_length`] is `length`.
pub(crate) fn decompress(compressed: &[u8], length: usize) -> Result<Vec<u8>, Error> {
    let mut text = vec![0; length];
    GzDecoder::new(compressed).read_exact(&mut text).map_err(damaged)?;
    Ok(text)
}

fn damaged(error: io::Error) -> Error {
    Error::invalid(format!("the metadata file can't be decompressed: {error}"))
}

pub(crate) fn compress(text: &[u8]) -> io::Result<Vec<u8>> {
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
        assert_eq!(decompressed_length(&compressed), Ok(text.len()));
        assert_eq!(decompress(&compressed, text.len()).unwrap(), text);
        assert!(decompressed_length(&compressed[..compressed.len() / 2]).is_err());
    }

    #[test]
    fn decompression_stops_at_the_size_limit() {
        let compressed = compress(&vec![b' '; 2 * METADATA_BYTES_MAX]).unwrap();
        assert!(compressed.len() < METADATA_BYTES_MAX / 20);
        assert!(decompressed_length(&compressed).unwrap_err().message.contains("too long"));
    }
}
