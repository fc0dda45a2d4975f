use crate::error::Error;
use crate::json::{Json, Object};
use std::collections::HashMap;

/// Longest schema. That of a manifest with a thousand partition fields has a tenth of this.
const TEXT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Most bytes of the full names of all types, each of which repeats its namespace.
const NAMES_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The index of a type in its schema.
pub(crate) type NodeId = usize;

/// The writer schema of a file.
#[derive(Debug)]
pub(crate) struct Schema {
    /// Types may be recursive, so they refer to each other by index.
    nodes: Vec<Node>,
    root: NodeId,
}

#[derive(Debug)]
pub(crate) enum Node {
    Null,
    Boolean,
    /// `int` or `long`, which have the same encoding.
    Long,
    Float,
    Double,
    Bytes {
        is_decimal: bool,
    },
    Fixed {
        len: usize,
        is_decimal: bool,
    },
    Array(NodeId),
    /// From strings to values of a type.
    Map(NodeId),
    Union(Vec<NodeId>),
    Record(Vec<Field>),
}

#[derive(Debug)]
pub(crate) struct Field {
    /// The Iceberg field id. Names may differ between writers.
    pub(crate) id: Option<i32>,
    pub(crate) node: NodeId,
}

impl Schema {
    pub(crate) fn parse(text: &[u8]) -> Result<Self, Error> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(Error::invalid("", format!("has more than {TEXT_BYTES_MAX} bytes")));
        }
        let json = Json::parse(text)?;
        let mut parser = Parser::default();
        let root = parser.node(&json, "")?;
        Ok(Self { nodes: parser.nodes, root })
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let inside = self.nodes.iter().map(|node| match node {
            Node::Union(branches) => branches.capacity() * size_of::<NodeId>(),
            Node::Record(fields) => fields.capacity() * size_of::<Field>(),
            _ => 0,
        });
        self.nodes.capacity() * size_of::<Node>() + inside.sum::<usize>()
    }

    pub(crate) fn root(&self) -> NodeId {
        self.root
    }

    pub(crate) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id]
    }

    /// The fields of a record, or of a nullable one.
    pub(crate) fn fields(&self, id: NodeId) -> Option<&[Field]> {
        match self.node(id) {
            Node::Record(fields) => Some(fields),
            Node::Union(branches) => branches.iter().find_map(|b| match self.node(*b) {
                Node::Record(fields) => Some(fields.as_slice()),
                _ => None,
            }),
            _ => None,
        }
    }
}

#[derive(Default)]
struct Parser {
    nodes: Vec<Node>,
    /// Named types, by full name.
    named: HashMap<String, NodeId>,
    names_bytes: usize,
}

impl Parser {
    fn add(&mut self, node: Node) -> NodeId {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn node(&mut self, json: &Json, namespace: &str) -> Result<NodeId, Error> {
        match json {
            Json::String(name) => self.by_name(name, None, namespace),
            Json::Array(branches) => {
                let branches: Result<Vec<_>, _> =
                    branches.iter().map(|b| self.node(b, namespace)).collect();
                Ok(self.add(Node::Union(branches?)))
            }
            Json::Object(object) => match object.get("type") {
                Some(Json::String(name)) => self.by_name(name, Some(object), namespace),
                Some(inner) => self.node(inner, namespace),
                None => Err(Error::invalid("type", "missing: expected an Avro type")),
            },
            _ => Err(Error::invalid("", "expected an Avro type")),
        }
    }

    fn by_name(
        &mut self,
        name: &str,
        object: Option<&Object>,
        namespace: &str,
    ) -> Result<NodeId, Error> {
        let is_decimal = object
            .and_then(|o| o.get("logicalType"))
            .is_some_and(|l| l.as_str() == Some("decimal"));
        let simple = match name {
            "null" => Node::Null,
            "boolean" => Node::Boolean,
            "int" | "long" => Node::Long,
            "float" => Node::Float,
            "double" => Node::Double,
            "bytes" | "string" => Node::Bytes { is_decimal },
            _ => return self.complex(name, object, namespace, is_decimal),
        };
        Ok(self.add(simple))
    }

    fn complex(
        &mut self,
        name: &str,
        object: Option<&Object>,
        namespace: &str,
        is_decimal: bool,
    ) -> Result<NodeId, Error> {
        let inner = |field: &str| {
            let inner = object.and_then(|o| o.get(field));
            inner.ok_or_else(|| Error::invalid(field, "missing: expected an Avro type"))
        };
        match (name, object) {
            ("array", _) => {
                let items = self.node(inner("items")?, namespace)?;
                Ok(self.add(Node::Array(items)))
            }
            ("map", _) => {
                let values = self.node(inner("values")?, namespace)?;
                Ok(self.add(Node::Map(values)))
            }
            ("enum", Some(object)) => {
                let (_, id) = self.name(object, namespace)?;
                self.nodes[id] = Node::Long;
                Ok(id)
            }
            ("fixed", Some(object)) => {
                let (_, id) = self.name(object, namespace)?;
                let len = usize::try_from(object.need::<i32>("size")?)
                    .map_err(|_| Error::invalid("size", "is negative"))?;
                self.nodes[id] = Node::Fixed { len, is_decimal };
                Ok(id)
            }
            ("record", Some(object)) => {
                let (namespace, id) = self.name(object, namespace)?;
                let mut fields = Vec::new();
                for field in object.need::<&[Json]>("fields")? {
                    fields.push(self.field(field, &namespace)?);
                }
                self.nodes[id] = Node::Record(fields);
                Ok(id)
            }
            _ => {
                let known = self.named.get(&full_name(name, namespace));
                let known = known.or_else(|| self.named.get(name)).copied();
                known.ok_or_else(|| Error::invalid("type", format!("unknown Avro type {name:?}")))
            }
        }
    }

    fn field(&mut self, json: &Json, namespace: &str) -> Result<Field, Error> {
        let not_a_field = || Error::invalid("fields", "expected an object");
        let object = json.as_object().ok_or_else(not_a_field)?;
        let kind = object
            .get("type")
            .ok_or_else(|| Error::invalid("type", "missing: expected an Avro type"))?;
        Ok(Field { id: object.find("field-id")?, node: self.node(kind, namespace)? })
    }

    /// Registers a named type before its fields are parsed, because they may refer to it. Returns their namespace.
    fn name(&mut self, object: &Object, outer: &str) -> Result<(String, NodeId), Error> {
        let namespace = object.find("namespace")?.unwrap_or(outer);
        let name = full_name(object.need("name")?, namespace);
        self.names_bytes += name.len();
        if self.names_bytes > NAMES_BYTES_MAX {
            return Err(Error::invalid("name", "the full names of the types are too long"));
        }
        let namespace = name.rsplit_once('.').map_or("", |(space, _)| space);
        let namespace = namespace.to_owned();
        let id = self.add(Node::Null);
        self.named.insert(name, id);
        Ok((namespace, id))
    }
}

fn full_name(name: &str, namespace: &str) -> String {
    match namespace {
        "" => name.to_owned(),
        _ if name.contains('.') => name.to_owned(),
        _ => format!("{namespace}.{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Schema, Error> {
        Schema::parse(text.as_bytes())
    }

    #[test]
    fn names_are_found_where_they_stand() {
        let schema = parse(
            r#"{"type": "record", "name": "a", "namespace": "x.y", "fields": [
                {"name": "f", "field-id": 7, "type": {"type": "fixed", "name": "id", "size": 16}},
                {"name": "g", "type": ["null", "id"]},
                {"name": "h", "type": ["null", "x.y.a"]}]}"#,
        )
        .unwrap();
        let fields = schema.fields(schema.root()).unwrap();
        assert_eq!(fields[0].id, Some(7));
        let Node::Union(branches) = schema.node(fields[1].node) else {
            panic!("{schema:?}");
        };
        assert_eq!(branches[1], fields[0].node);
        assert_eq!(schema.fields(fields[2].node).unwrap().len(), 3);
    }

    #[test]
    fn a_long_namespace_is_not_repeated_without_end() {
        let schema = |n_types: usize| {
            let types = (0..n_types).map(|n| format!(r#"{{"type":"enum","name":"e{n}"}}"#));
            let types = types.collect::<Vec<_>>().join(",");
            let namespace = "n".repeat(1 << 20);
            parse(&format!(
                r#"{{"type":"record","name":"{namespace}.r","fields":[{{"type":[{types}]}}]}}"#
            ))
        };
        assert!(schema(10).is_ok());
        assert!(schema(10_000).unwrap_err().to_string().contains("too long"));
        assert!(schema(50_000).unwrap_err().to_string().contains("has more than"));
    }

    #[test]
    fn what_is_no_schema_is_refused() {
        for bad in [
            "",
            "5",
            "{}",
            r#""unheard""#,
            r#"{"type": "array"}"#,
            r#"{"type": "record", "name": "a"}"#,
            r#"{"type": "record", "name": "a", "fields": [5]}"#,
            r#"{"type": "fixed", "name": "a", "size": -1}"#,
            r#"["null", {"type": "map"}]"#,
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
