use super::Json;
use crate::error::Error;

/// A JSON object: fields in their original order, with unique keys.
#[derive(Clone, Debug, Default)]
pub struct Object(pub(super) Vec<(Box<str>, Json)>);

impl Object {
    /// The value of a field. `null` counts as absent, as everywhere in Iceberg.
    pub fn get(&self, name: &str) -> Option<&Json> {
        let field = self.0.iter().find(|(n, _)| &**n == name);
        field.map(|(_, value)| value).filter(|v| **v != Json::Null)
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Json)> {
        self.0.iter().map(|(name, value)| (&**name, value))
    }

    /// An optional field.
    pub(crate) fn find<'a, T: FromJson<'a>>(&'a self, name: &str) -> Result<Option<T>, Error> {
        let Some(value) = self.get(name) else {
            return Ok(None);
        };
        let value = T::from_json(value);
        value.map(Some).ok_or_else(|| Error::invalid(name, format!("expected {}", T::KIND)))
    }

    /// A required field.
    pub(crate) fn need<'a, T: FromJson<'a>>(&'a self, name: &str) -> Result<T, Error> {
        self.find(name)?
            .ok_or_else(|| Error::invalid(name, format!("missing: expected {}", T::KIND)))
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut Json> {
        let field = self.0.iter_mut().find(|(n, _)| &**n == name);
        field.map(|(_, value)| value)
    }

    /// An existing field keeps its position.
    pub(crate) fn set(&mut self, name: &str, value: Json) {
        match self.get_mut(name) {
            Some(old) => *old = value,
            None => self.0.push((name.into(), value)),
        }
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&str, &Json) -> bool) {
        self.0.retain(|(name, value)| keep(name, value));
    }

    /// Takes a field out; `None` if it is absent or `null`.
    pub(crate) fn take(&mut self, name: &str) -> Option<Json> {
        let at = self.0.iter().position(|(n, _)| &**n == name)?;
        let (_, value) = self.0.remove(at);
        (value != Json::Null).then_some(value)
    }

    /// Takes an optional object out, so that it is not copied.
    pub(crate) fn take_object(&mut self, name: &str) -> Result<Option<Self>, Error> {
        match self.take(name) {
            None => Ok(None),
            Some(Json::Object(object)) => Ok(Some(object)),
            Some(_) => Err(Error::invalid(name, "expected an object")),
        }
    }
}

impl<const N: usize> From<[(&str, Json); N]> for Object {
    fn from(fields: [(&str, Json); N]) -> Self {
        Self(fields.map(|(n, v)| (n.into(), v)).into())
    }
}

/// The order of fields has no meaning.
impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        if self.0.len() != other.0.len() {
            return false;
        }
        if self.0.iter().zip(&other.0).all(|(a, b)| a == b) {
            return true;
        }
        by_name(self) == by_name(other)
    }
}

fn by_name(object: &Object) -> Vec<&(Box<str>, Json)> {
    let mut fields: Vec<_> = object.0.iter().collect();
    fields.sort_by(|a, b| a.0.cmp(&b.0));
    fields
}

impl Eq for Object {}

/// What a field can be read as.
pub(crate) trait FromJson<'a>: Sized {
    /// With its article, for messages.
    const KIND: &'static str;
    fn from_json(json: &'a Json) -> Option<Self>;
}

impl FromJson<'_> for i64 {
    const KIND: &'static str = "a 64-bit integer";
    fn from_json(json: &Json) -> Option<Self> {
        match json {
            Json::Number(text) => text.parse().ok(),
            _ => None,
        }
    }
}

impl FromJson<'_> for i32 {
    const KIND: &'static str = "a 32-bit integer";
    fn from_json(json: &Json) -> Option<Self> {
        i64::from_json(json)?.try_into().ok()
    }
}

impl FromJson<'_> for bool {
    const KIND: &'static str = "true or false";
    fn from_json(json: &Json) -> Option<Self> {
        match json {
            Json::Bool(value) => Some(*value),
            _ => None,
        }
    }
}

impl FromJson<'_> for uuid::Uuid {
    const KIND: &'static str = "a UUID";
    fn from_json(json: &Json) -> Option<Self> {
        json.as_str()?.parse().ok()
    }
}

impl<'a> FromJson<'a> for &'a str {
    const KIND: &'static str = "a string";
    fn from_json(json: &'a Json) -> Option<Self> {
        json.as_str()
    }
}

impl<'a> FromJson<'a> for &'a Object {
    const KIND: &'static str = "an object";
    fn from_json(json: &'a Json) -> Option<Self> {
        json.as_object()
    }
}

impl<'a> FromJson<'a> for &'a [Json] {
    const KIND: &'static str = "an array";
    fn from_json(json: &'a Json) -> Option<Self> {
        match json {
            Json::Array(items) => Some(items),
            _ => None,
        }
    }
}

impl<'a, T: FromJson<'a>> FromJson<'a> for Vec<T> {
    const KIND: &'static str = "an array of values of one type";
    fn from_json(json: &'a Json) -> Option<Self> {
        <&[Json]>::from_json(json)?.iter().map(T::from_json).collect()
    }
}
