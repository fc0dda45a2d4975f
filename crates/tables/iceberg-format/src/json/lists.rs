//! Arrays of objects, which most of Iceberg's metadata is made of.

use super::{Json, Object};
use crate::error::Error;

impl Object {
    /// Reads each object of an array; an absent array is empty.
    pub(crate) fn list<T>(
        &self,
        name: &str,
        max: usize,
        read: impl Fn(&Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let items = self.find::<&[Json]>(name)?.unwrap_or_default();
        read_all(name, max, items.iter().map(Json::as_object), read)
    }

    /// As [`Self::list`], but takes the array out of the object, so that nothing is copied.
    pub(crate) fn take_list<T>(
        &mut self,
        name: &str,
        max: usize,
        read: impl Fn(Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let items = match self.take(name) {
            None => Vec::new(),
            Some(Json::Array(items)) => items,
            Some(_) => return Err(Error::invalid(name, "expected an array")),
        };
        let objects = items.into_iter().map(|item| match item {
            Json::Object(object) => Some(object),
            _ => None,
        });
        read_all(name, max, objects, read)
    }

    /// The objects of an array, for modification. Other items are skipped, and left to validation.
    pub(crate) fn objects_mut(&mut self, name: &str) -> impl Iterator<Item = &mut Self> {
        let items = match self.get_mut(name) {
            Some(Json::Array(items)) => items.as_mut_slice(),
            _ => &mut [],
        };
        items.iter_mut().filter_map(Json::as_object_mut)
    }
}

fn read_all<O, T>(
    name: &str,
    max: usize,
    objects: impl ExactSizeIterator<Item = Option<O>>,
    read: impl Fn(O) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    if objects.len() > max {
        return Err(Error::TooMany { path: name.to_owned(), found: objects.len(), max });
    }
    let read_one = |(at, object): (usize, Option<O>)| {
        let read = match object {
            Some(object) => read(object),
            None => Err(Error::invalid("", "expected an object")),
        };
        read.map_err(|e| e.within(format_args!("{name}[{at}]")))
    };
    objects.enumerate().map(read_one).collect()
}
