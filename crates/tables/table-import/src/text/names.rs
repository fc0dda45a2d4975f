//! Numbers the names of columns or keys. Names are case-insensitive.

use crate::columns::fold_case;
use std::collections::HashMap;

/// So many names are compared before the index is asked. Records may leave some keys out.
const GUESSES: usize = 4;

/// The first spelling of each name, in the order in which they appeared.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    all: Vec<String>,
    index: HashMap<String, usize>,
}

impl Names {
    pub(super) fn all(&self) -> &[String] {
        &self.all
    }

    /// Returns the number of a name. Keys usually keep their order, so `likely` is the number after the previous key's.
    pub(super) fn find(&self, name: &str, likely: usize) -> Option<usize> {
        let near = self.all.iter().skip(likely).take(GUESSES).position(|known| known == name);
        near.map(|at| likely + at).or_else(|| self.index.get(&fold_case(name)).copied())
    }

    /// Adds a name, and returns its number.
    pub(super) fn add(&mut self, name: &str) -> usize {
        self.index.insert(fold_case(name), self.all.len());
        self.all.push(name.to_owned());
        self.all.len() - 1
    }
}

impl<'a> FromIterator<&'a str> for Names {
    fn from_iter<I: IntoIterator<Item = &'a str>>(all: I) -> Self {
        let mut names = Self::default();
        for name in all {
            names.add(name);
        }
        names
    }
}
