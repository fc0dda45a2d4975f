//! Removes the column bounds of some files from a manifest, and changes nothing else.

use crate::FileError;
use crate::avro::{Container, ContainerWriter, Cursor, Field, Node, Schema, write_long};

/// Field ids of the specification.
const DATA_FILE: i32 = 2;
const FILE_PATH: i32 = 100;
const PARTITION: i32 = 102;
const BOUNDS: [i32; 2] = [125, 128];

type IsErased<'a> = &'a mut dyn FnMut(&str, &[u8]) -> bool;

/// Copies a `data_file` record, and returns whether it has lost bounds.
fn copy_file(
    schema: &Schema,
    fields: &[Field],
    cursor: &mut Cursor<'_>,
    is_erased: IsErased<'_>,
    out: &mut Vec<u8>,
) -> Result<bool, FileError> {
    let mut values = Vec::new();
    let mut path = "";
    let mut partition = Vec::new();
    for field in fields {
        let raw = cursor.raw(field.node)?;
        match field.id {
            Some(FILE_PATH) => {
                path = Cursor::new(schema, raw).text(field.node)?.unwrap_or_default()
            }
            Some(PARTITION) => {
                let mut cursor = Cursor::new(schema, raw);
                for value in schema.fields(field.node).unwrap_or_default() {
                    cursor.canonical(value.node, &mut partition)?;
                }
            }
            _ => {}
        }
        values.push(raw);
    }
    let is_erased = is_erased(path, &partition);
    let mut is_changed = false;
    for (field, raw) in fields.iter().zip(values) {
        // Anything shorter is null, or an empty list.
        if is_erased && raw.len() > 2 && field.id.is_some_and(|id| BOUNDS.contains(&id)) {
            let empty = match schema.node(field.node) {
                Node::Union(branches) => (0..)
                    .zip(branches)
                    .find_map(|(at, id)| matches!(schema.node(*id), Node::Null).then_some(at)),
                _ => Some(0),
            };
            write_long(out, empty.ok_or_else(|| FileError::invalid("its bounds can't be null"))?);
            is_changed = true;
        } else {
            out.extend_from_slice(raw);
        }
    }
    Ok(is_changed)
}

/// The manifest without the bounds of the files for which `is_erased` holds, given their path and their encoded partition.
/// It has the same length, since manifest lists record that. `None` if nothing changes, or the Avro file is no manifest.
pub fn redact_manifest(
    bytes: &[u8],
    is_erased: IsErased<'_>,
) -> Result<Option<Vec<u8>>, FileError> {
    let mut container = Container::open(bytes)?;
    if !container.metadata.contains_key("partition-spec") {
        return Ok(None);
    }
    let mut body = ContainerWriter::new("", &[], container.sync);
    let mut is_changed = false;
    let body_start = body.len();
    while let Some(block) = container.next_block()? {
        let schema = &container.schema;
        let mut cursor = Cursor::new(&container.schema, &block.bytes);
        let fields = schema.fields(schema.root()).filter(|_| block.n_values <= block.bytes.len());
        for _ in 0..block.n_values {
            let mut record = Vec::new();
            for field in fields.ok_or_else(|| FileError::invalid("its entries are not records"))? {
                match (field.id, schema.node(field.node)) {
                    (Some(DATA_FILE), Node::Record(of_file)) => {
                        is_changed |=
                            copy_file(schema, of_file, &mut cursor, is_erased, &mut record)?
                    }
                    (Some(DATA_FILE) | None, _) => {
                        return Err(FileError::invalid("its entries have an unknown form"));
                    }
                    _ => record.extend_from_slice(cursor.raw(field.node)?),
                }
            }
            body.add(|out| out.append(&mut record));
        }
        cursor.finish()?;
    }
    if !is_changed {
        return Ok(None);
    }
    let body = body.finish().split_off(body_start);
    let header = header_of(&container, bytes.len().saturating_sub(body.len()));
    Ok(Some(
        [header.ok_or_else(|| FileError::invalid("it would grow without the bounds"))?, body]
            .concat(),
    ))
}

/// A header of exactly `len` bytes. Its JSON values are padded with spaces.
fn header_of(container: &Container<&[u8]>, len: usize) -> Option<Vec<u8>> {
    let text = |name: &str| str::from_utf8(container.metadata.get(name)?).ok();
    // Without its white space, which leaves room where another codec has compressed better.
    let schema = serde_json::from_str::<serde_json::Value>(text("avro.schema")?).ok()?.to_string();
    let is_kept =
        |name: &&String| !["avro.schema", "avro.codec", "partition-spec"].contains(&name.as_str());
    let kept =
        container.metadata.keys().filter(is_kept).map(|name| Some((name.as_str(), text(name)?)));
    let kept = kept.collect::<Option<Vec<_>>>()?;
    let spec = text("partition-spec")?;
    let padded = |in_schema: usize, in_spec: usize| {
        let spec = spec.to_owned() + &" ".repeat(in_spec);
        let metadata = [&kept[..], &[("partition-spec", spec.as_str())]].concat();
        ContainerWriter::new(&(schema.clone() + &" ".repeat(in_schema)), &metadata, container.sync)
            .finish()
    };
    // The length before a value can grow with it, so one value alone does not reach every size.
    let lacking = len.checked_sub(padded(0, 0).len())?;
    let tries = (lacking.saturating_sub(4)..=lacking)
        .flat_map(|in_schema| [(in_schema, 0), (in_schema, 1)]);
    tries.map(|(in_schema, in_spec)| padded(in_schema, in_spec)).find(|header| header.len() == len)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::avro::write_bytes;

    const SCHEMA: &str = r#"{"type":"record","name":"e","fields":[{"name":"data_file","field-id":2,"type":{"type":"record","name":"f",
        "fields":[{"name":"file_path","field-id":100,"type":"string"},{"name":"lower_bounds","field-id":125,"type":["null","bytes"]}]}}]}"#;

    #[test]
    fn only_the_bounds_of_erased_files_go_and_the_length_stays() {
        // The padding passes the size at which the length of the schema takes a third byte.
        for len in (8..40).chain(7_850..8_050) {
            let mut bound = vec![0; len];
            let mut state = 1_u64;
            bound.fill_with(|| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                state.to_be_bytes()[0]
            });
            let mut writer = ContainerWriter::new(SCHEMA, &[("partition-spec", "[]")], [7; 16]);
            for (path, bound) in [("gone", &bound[..]), ("live", b"kept")] {
                writer.add(|out| {
                    write_bytes(out, path.as_bytes());
                    write_long(out, 1);
                    write_bytes(out, bound);
                });
            }
            let old = writer.finish();
            let new = redact_manifest(&old, &mut |path, _| path == "gone").unwrap().unwrap();
            let block = Container::open(&new[..]).unwrap().next_block().unwrap().unwrap();
            assert_eq!(
                (new.len(), &block.bytes[..]),
                (old.len(), &b"\x08gone\x00\x08live\x02\x08kept"[..])
            );
            assert!(redact_manifest(&new, &mut |path, _| path == "gone").unwrap().is_none());
        }
    }
}
