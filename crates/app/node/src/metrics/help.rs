//! The `HELP` lines of metrics. They come from the tables of the manual, which `cargo xtask tidy` keeps complete.

use std::collections::HashMap;
use std::fmt::Write;
use std::sync::LazyLock;

const MANUAL: &str = include_str!("../../../../../docs/operations/metrics.md");

static HELP: LazyLock<HashMap<&str, String>> =
    LazyLock::new(|| MANUAL.lines().flat_map(row).collect());

/// The metrics of a line `| NAMES | LABELS | MEANING |`.
fn row(line: &str) -> Vec<(&str, String)> {
    let cells: Vec<&str> = line.split('|').map(str::trim).collect();
    let ["", names, _, meaning, ""] = cells[..] else {
        return Vec::new();
    };
    let names = names.split('`').skip(1).step_by(2);
    names.map(|name| (name, plain(meaning))).collect()
}

/// Markdown without its links and code marks.
fn plain(markdown: &str) -> String {
    let mut parts = markdown.trim_start_matches("gauge: ").split("](");
    let first = parts.next().unwrap_or_default();
    let rest = parts.map(|part| part.split_once(')').map_or(part, |(_, after)| after));
    std::iter::once(first).chain(rest).collect::<String>().replace(['[', '`', '\\'], "")
}

/// Puts a `HELP` line before each `TYPE` line.
pub(super) fn with_help(metrics: &str) -> String {
    let mut text = String::with_capacity(metrics.len() + MANUAL.len());
    for line in metrics.split_inclusive('\n') {
        let name = line.strip_prefix("# TYPE ").and_then(|rest| rest.split(' ').next());
        if let Some((name, help)) = name.and_then(|name| HELP.get_key_value(name)) {
            let _ = writeln!(text, "# HELP {name} {help}");
        }
        text.push_str(line);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_is_the_plain_text_of_the_manual() {
        let line = "| `a_total`, `b` | `kind` | gauge: see [the `guide`](x.md#y) (twice) |";
        let help = "see the guide (twice)".to_owned();
        assert_eq!(row(line), [("a_total", help.clone()), ("b", help)]);
        let text = with_help("# TYPE process_threads gauge\nprocess_threads 1\n");
        assert!(
            text.starts_with("# HELP process_threads ")
                && text.ends_with("gauge\nprocess_threads 1\n"),
            "{text}"
        );
    }
}
