//! Avro files, written value by value.

/// A value. Its type stands in the schema that the file is given.
#[derive(Clone)]
pub(crate) enum V<'a> {
    /// Null, where it may be.
    Null,
    /// What may be null and is not.
    Some(Box<V<'a>>),
    Int(i64),
    Text(&'a str),
    Bytes(&'a [u8]),
    Record(Vec<V<'a>>),
    List(Vec<V<'a>>),
}

/// A value that might have been null.
pub(crate) fn some(value: V<'_>) -> V<'_> {
    V::Some(Box::new(value))
}

impl V<'_> {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            V::Null => out.push(0),
            V::Some(value) => {
                out.push(2);
                value.write(out);
            }
            V::Int(number) => write_long(out, *number),
            V::Text(text) => write_bytes(out, text.as_bytes()),
            V::Bytes(bytes) => write_bytes(out, bytes),
            V::Record(fields) => fields.iter().for_each(|field| field.write(out)),
            V::List(items) => {
                if !items.is_empty() {
                    write_long(out, i64::try_from(items.len()).unwrap());
                    items.iter().for_each(|item| item.write(out));
                }
                out.push(0);
            }
        }
    }
}

fn write_long(out: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(u8::try_from(rest & 0x7f).unwrap() | 0x80);
        rest >>= 7;
    }
    out.push(u8::try_from(rest).unwrap());
}

fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    write_long(out, i64::try_from(bytes.len()).unwrap());
    out.extend_from_slice(bytes);
}

/// A file with each value in a block of its own.
pub(crate) fn file(schema: &str, codec: &str, values: &[V<'_>]) -> Vec<u8> {
    let sync = [7; 16];
    let mut out = b"Obj\x01".to_vec();
    write_long(&mut out, 2);
    for (name, value) in [("avro.schema", schema), ("avro.codec", codec)] {
        write_bytes(&mut out, name.as_bytes());
        write_bytes(&mut out, value.as_bytes());
    }
    out.push(0);
    out.extend_from_slice(&sync);
    for value in values {
        let mut block = Vec::new();
        value.write(&mut block);
        write_long(&mut out, 1);
        write_bytes(&mut out, &packed(codec, &block));
        out.extend_from_slice(&sync);
    }
    out
}

fn packed(codec: &str, block: &[u8]) -> Vec<u8> {
    use std::io::Write;
    match codec {
        "deflate" => {
            let level = flate2::Compression::default();
            let mut writer = flate2::write::DeflateEncoder::new(Vec::new(), level);
            writer.write_all(block).unwrap();
            writer.finish().unwrap()
        }
        "zstandard" => zstd::encode_all(block, 1).unwrap(),
        "snappy" => {
            let mut packed = snap::raw::Encoder::new().compress_vec(block).unwrap();
            let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, block);
            packed.extend_from_slice(&u32::try_from(crc).unwrap().to_be_bytes());
            packed
        }
        _ => block.to_vec(),
    }
}
