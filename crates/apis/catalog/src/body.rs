//! Parsing of simple request bodies. It uses the JSON parser for table metadata, which limits
//! nesting and rejects duplicate keys.

use crate::error::Error;
use lakeport_iceberg_format::{Json, Object};
use lakeport_proto::control::Property;

pub(crate) struct Body(Object);

impl Body {
    pub(crate) fn parse(body: &[u8]) -> Result<Self, Error> {
        match Json::parse(body)? {
            Json::Object(object) => Ok(Self(object)),
            _ => Err(Error::malformed("the request body must be a JSON object")),
        }
    }

    pub(crate) fn text(&self, name: &str) -> Result<&str, Error> {
        text(&self.0, name)
    }

    pub(crate) fn optional_text(&self, name: &str) -> Result<Option<&str>, Error> {
        self.0.get(name).map(|_| self.text(name)).transpose()
    }

    /// Returns a boolean field, which defaults to `false`.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, Error> {
        match self.0.get(name) {
            None => Ok(false),
            Some(Json::Bool(flag)) => Ok(*flag),
            Some(_) => Err(expected(name, "true or false")),
        }
    }

    /// Returns an array of strings, which defaults to empty.
    pub(crate) fn texts(&self, name: &str) -> Result<Vec<String>, Error> {
        texts(&self.0, name)
    }

    /// Returns a map of strings, sorted by name as control state requires.
    pub(crate) fn properties(&self, name: &str) -> Result<Vec<Property>, Error> {
        let object = match self.0.get(name) {
            None => return Ok(Vec::new()),
            Some(Json::Object(object)) => object,
            Some(_) => return Err(expected(name, "an object of strings")),
        };
        let mut properties = Vec::with_capacity(object.iter().len());
        for (property, value) in object.iter() {
            let value = value.as_str().ok_or_else(|| expected(property, "a string"))?;
            properties.push(Property { name: property.to_owned(), value: value.to_owned() });
        }
        properties.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(properties)
    }

    /// Returns the namespace levels and the name of a table identifier.
    pub(crate) fn identifier(&self, name: &str) -> Result<(Vec<String>, String), Error> {
        match self.0.get(name) {
            Some(Json::Object(object)) => {
                Ok((texts(object, "namespace")?, text(object, "name")?.to_owned()))
            }
            _ => Err(expected(name, "a namespace and a name")),
        }
    }
}

fn text<'a>(object: &'a Object, name: &str) -> Result<&'a str, Error> {
    let value = object.get(name).and_then(Json::as_str);
    value.ok_or_else(|| expected(name, "a string"))
}

fn texts(object: &Object, name: &str) -> Result<Vec<String>, Error> {
    let items = match object.get(name) {
        None => return Ok(Vec::new()),
        Some(Json::Array(items)) => items,
        Some(_) => return Err(expected(name, "an array of strings")),
    };
    let texts = items.iter().map(|item| item.as_str().map(str::to_owned));
    let texts: Option<Vec<String>> = texts.collect();
    texts.ok_or_else(|| expected(name, "an array of strings"))
}

fn expected(name: &str, what: &str) -> Error {
    Error::malformed(format!("{name}: expected {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields() {
        let body = br#"{"name": "t", "yes": true, "list": ["b", "a"], "null": null,
            "map": {"b": "1", "a": "2"}, "id": {"namespace": ["x", "y"], "name": "t"}}"#;
        let body = Body::parse(body).unwrap();
        assert_eq!(body.text("name").unwrap(), "t");
        assert!(body.flag("yes").unwrap() && !body.flag("null").unwrap());
        assert_eq!(body.texts("list").unwrap(), ["b", "a"]);
        let names: Vec<_> = body.properties("map").unwrap();
        let names: Vec<_> = names.iter().map(|p| p.name.as_str()).collect();
        assert_eq!(names, ["a", "b"]);
        let (levels, name) = body.identifier("id").unwrap();
        assert_eq!((levels.join("."), name), ("x.y".to_owned(), "t".to_owned()));
    }

    #[test]
    fn errors_name_the_field() {
        for (body, named) in
            [("[]", "object"), ("{", "JSON"), (r#"{"a": "1", "a": "2"}"#, "duplicate key")]
        {
            let error = Body::parse(body.as_bytes()).map(|_| ()).unwrap_err();
            assert!(error.message.contains(named), "{error}");
        }
        let body = Body::parse(br#"{"n": 1, "list": [1], "map": {"k": 1}}"#).unwrap();
        for (error, named) in [
            (body.text("n").unwrap_err(), "n: expected a string"),
            (body.text("x").unwrap_err(), "x: expected a string"),
            (body.flag("n").unwrap_err(), "n: expected true or false"),
            (body.texts("list").unwrap_err(), "list: expected"),
            (body.properties("map").unwrap_err(), "k: expected a string"),
            (body.identifier("n").unwrap_err(), "n: expected a namespace"),
        ] {
            assert!(error.message.starts_with(named), "{error}");
        }
    }
}
