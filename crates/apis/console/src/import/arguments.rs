//! The command line of an import, from the query of its request. No parameter can name a file of the server.

use crate::response::Refusal;
use http::StatusCode;

/// The alias of the socket.
pub(super) const ALIAS: &str = "store";
const SWITCHES: [&str; 8] = [
    "append",
    "overwrite",
    "add-columns",
    "dry-run",
    "header",
    "no-header",
    "keep-all-rows",
    "pad-rows",
];
const OPTIONS: [&str; 15] = [
    "format",
    "partition-by",
    "kms-key",
    "type",
    "null",
    "decimal-separator",
    "date-format",
    "encoding",
    "sheet",
    "delimiter",
    "quote",
    "escape",
    "columns",
    "skip-rows",
    "skip-footer",
];

fn invalid(message: String) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, "InvalidArgument", message, "")
}

/// The parameters are the options of `table import`, `table`, and `object` in place of a body.
pub(super) fn parse(query: &str) -> Result<Vec<String>, Refusal> {
    let (mut words, mut input, mut table) = (Vec::new(), "-".to_owned(), None);
    for (name, value) in url::form_urlencoded::parse(query.as_bytes()) {
        let in_store = || match value.split('/').any(|part| matches!(part, "" | "." | "..")) {
            true => Err(invalid(format!("'{value}' has a part that is empty, '.' or '..'"))),
            false => Ok(format!("{ALIAS}/{value}")),
        };
        match &*name {
            _ if value.contains('\0') => {
                return Err(invalid(format!("{name} has a null character")));
            }
            "table" => table = Some(in_store()?),
            "object" => input = in_store()?,
            name if SWITCHES.contains(&name) && value == "on" => words.push(format!("--{name}")),
            name if OPTIONS.contains(&name) => words.push(format!("--{name}={value}")),
            _ => return Err(invalid(format!("an import has no option {name}={value}"))),
        }
    }
    words.extend(["--".to_owned(), input].into_iter().chain(table));
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_values() {
        let words = parse("table=lake/n/t&append=on&null=--ca-file+x&object=--help/a").ok();
        assert_eq!(
            words.unwrap(),
            ["--append", "--null=--ca-file x", "--", "store/--help/a", "store/lake/n/t"]
        );
        for query in [
            "ca-file=x",
            "object=../x",
            "object=/x",
            "table=a/../../x",
            "overwrite=off",
            "null=%00",
        ] {
            assert!(parse(query).is_err(), "{query}");
        }
    }
}
