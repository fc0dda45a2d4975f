//! How warehouses, and what is in them, are named on the command line.
//!
//! `ALIAS/WAREHOUSE/NAMESPACE/TABLE`, or the same as separate words. Namespaces in one another are
//! further parts, or are joined by dots as engines write them.

use crate::ClientError;
use crate::words::check_word;
use serde_json::{Value, json};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespace {
    pub alias: String,
    pub warehouse: String,
    /// Its levels, the outermost first.
    pub levels: Vec<String>,
}

/// A table or view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub namespace: Namespace,
    pub name: String,
}

impl Namespace {
    /// As people write it.
    pub fn rendered(&self) -> String {
        self.levels.join(".")
    }
}

impl Entry {
    /// As people write it.
    pub fn rendered(&self) -> String {
        format!("{}.{}", self.namespace.rendered(), self.name)
    }

    /// The path that commands take.
    pub fn path(&self) -> String {
        let Namespace { alias, warehouse, .. } = &self.namespace;
        format!("{alias}/{warehouse}/{}/{}", self.namespace.rendered(), self.name)
    }

    /// As the catalog wants it in requests.
    pub fn identifier(&self) -> Value {
        json!({ "namespace": self.namespace.levels, "name": self.name })
    }
}

/// `form` is what the command wants, for the error.
pub fn parse_warehouse(words: &[String], form: &str) -> Result<(String, String), ClientError> {
    let namespace = parse(words, form)?;
    if namespace.levels.is_empty() {
        return Ok((namespace.alias, namespace.warehouse));
    }
    let what = format!("'{}' is not a warehouse name: it has too many parts", words.join(" "));
    Err(ClientError::wrong_form(what, form))
}

pub fn parse_namespace(words: &[String], form: &str) -> Result<Namespace, ClientError> {
    let namespace = parse(words, form)?;
    if !namespace.levels.is_empty() {
        return Ok(namespace);
    }
    Err(ClientError::wrong_form("missing namespace", form))
}

/// Reads a warehouse, and a namespace if there is one.
pub fn parse(words: &[String], form: &str) -> Result<Namespace, ClientError> {
    let parts = parts(words);
    let [alias, warehouse, levels @ ..] = &parts[..] else {
        return Err(ClientError::wrong_form("missing warehouse", form));
    };
    check_word("alias", alias)?;
    check_word("warehouse", warehouse)?;
    Ok(Namespace {
        alias: (*alias).to_owned(),
        warehouse: (*warehouse).to_owned(),
        levels: parse_levels(levels)?,
    })
}

pub fn parse_entry(words: &[String], form: &str) -> Result<Entry, ClientError> {
    if let Some(url) = words.first().filter(|word| word.starts_with("s3://")) {
        return Err(ClientError::wrong_form(
            format!("'{url}' is a location, and this command needs a name in the catalog"),
            form,
        ));
    }
    let parts = parts(words);
    let [outer @ .., name] = &parts[..] else {
        return Err(ClientError::wrong_form("missing name", form));
    };
    if outer.len() < 3 {
        let what = format!("'{}' is an incomplete name", words.join(" "));
        return Err(ClientError::wrong_form(what, form));
    }
    check_word("table or view", name)?;
    let outer: Vec<String> = outer.iter().map(|part| (*part).to_owned()).collect();
    Ok(Entry { namespace: parse_namespace(&outer, form)?, name: (*name).to_owned() })
}

/// Reads the levels of a namespace, each of which may hold some, joined by dots.
pub fn parse_levels(parts: &[&str]) -> Result<Vec<String>, ClientError> {
    let levels = parts.iter().flat_map(|part| part.split('.'));
    levels
        .map(|level| {
            check_word("namespace", level)?;
            Ok(level.to_owned())
        })
        .collect()
}

fn parts(words: &[String]) -> Vec<&str> {
    let words = words.iter().map(|word| word.trim_end_matches('/'));
    words.flat_map(|word| word.split('/')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn paths_and_words() {
        let check = |line: &str, levels: &[&str], name: &str| {
            let entry = parse_entry(&words(line), "").unwrap();
            assert_eq!(entry.namespace.alias, "here", "{line}");
            assert_eq!(entry.namespace.warehouse, "lake", "{line}");
            assert_eq!(entry.namespace.levels, levels, "{line}");
            assert_eq!(entry.name, name, "{line}");
        };
        check("here/lake/tpch/orders", &["tpch"], "orders");
        check("here lake tpch orders", &["tpch"], "orders");
        check("here/lake tpch/orders/", &["tpch"], "orders");
        check("here/lake/eu/tpch/orders", &["eu", "tpch"], "orders");
        check("here lake eu.tpch orders.v2", &["eu", "tpch"], "orders.v2");
    }

    #[test]
    fn what_is_missing_or_too_much() {
        for bad in [
            "",
            "here",
            "here/lake",
            "here/lake/tpch",
            "here lake orders",
            "here/lake//orders",
            "here/lake/../orders",
            "here/lake/a..b/orders",
            "/lake/tpch/orders",
        ] {
            let error = parse_entry(&words(bad), "FORM").unwrap_err();
            assert_eq!(error.exit_code(), 2, "{bad}");
        }
        assert!(parse_namespace(&words("here/lake"), "").is_err());
        assert!(parse_warehouse(&words("here/lake/tpch"), "").is_err());
        let both = parse_warehouse(&words("here lake"), "").unwrap();
        assert_eq!(both, ("here".to_owned(), "lake".to_owned()));
        assert!(parse(&words("here/lake"), "").unwrap().levels.is_empty());
    }
}
