//! The command line of an import, from the query of its request. No parameter can name a file of the server.

use crate::response::Refusal;
use http::StatusCode;

/// The alias of the socket.
pub(super) const ALIAS: &str = "store";
const SWITCHES: [&str; 9] = [
    "append",
    "overwrite",
    "add-columns",
    "dry-run",
    "header",
    "no-header",
    "keep-all-rows",
    "pad-rows",
    "accept-cells",
];
const OPTIONS: [&str; 17] = [
    "format",
    "partition-by",
    "kms-key",
    "type",
    "null",
    "decimal-separator",
    "date-format",
    "encoding",
    "sheet",
    "hidden",
    "stdin-name",
    "delimiter",
    "quote",
    "escape",
    "columns",
    "skip-rows",
    "skip-footer",
];

/// Those of `table update` and `table remove`. Each command refuses what it does not take.
const CORRECTION_SWITCHES: [&str; 4] = ["undo-import", "purge", "force", "yes"];
const CORRECTION_OPTIONS: [&str; 3] = ["if-version", "description", "column-description"];

fn invalid(message: String) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, "InvalidArgument", message, "")
}

/// The parameters are the options of `table import`, `table` or `location`, and `object` in place of a body. `command`
/// chooses `update` or `remove` instead.
pub(super) fn parse(query: &str) -> Result<Vec<String>, Refusal> {
    let mut words = vec!["import".to_owned()];
    let mut input = "-".to_owned();
    let mut table = None;
    for (name, value) in url::form_urlencoded::parse(query.as_bytes()) {
        let in_store = || {
            if value.split('/').any(|part| matches!(part, "" | "." | "..")) {
                Err(invalid(format!("'{value}' has a part that is empty, '.' or '..'")))
            } else {
                Ok(format!("{ALIAS}/{value}"))
            }
        };
        match &*name {
            _ if value.contains('\0') => {
                return Err(invalid(format!("{name} has a null character")));
            }
            "table" => table = Some(in_store()?),
            "location" => table = Some(in_store().map(|_| format!("s3://{value}"))?),
            "command" if matches!(&*value, "update" | "remove") => words[0] = value.to_string(),
            "object" => input = in_store()?,
            name if (SWITCHES.contains(&name) || CORRECTION_SWITCHES.contains(&name))
                && value == "on" =>
            {
                words.push(format!("--{name}"))
            }
            name if OPTIONS.contains(&name) || CORRECTION_OPTIONS.contains(&name) => {
                words.push(format!("--{name}={value}"))
            }
            _ => return Err(invalid(format!("an import has no option {name}={value}"))),
        }
    }
    let input = (words[0] == "import").then_some(input);
    words.extend(["--".to_owned()].into_iter().chain(input).chain(table));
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
            ["import", "--append", "--null=--ca-file x", "--", "store/--help/a", "store/lake/n/t"]
        );
        for query in [
            "ca-file=x",
            "command=migrate",
            "location=../x",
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
