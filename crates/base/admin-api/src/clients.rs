//! Which Delta Sharing clients can read a table.

use lakeport_diagnostics::{Advice, Warning};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether one type of client gets the right rows of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientCheck {
    /// `Spark`, `Python`, `Power BI`, `Tableau` or `parquet-format clients`.
    pub client: String,
    /// Whether it does; absent if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readable: Option<bool>,
    /// Unless it is readable: the cause and the remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Why a client, named as in [`ClientCheck`], can't send the name of a share, schema or table.
pub fn unsendable_name(client: &str, name: &str) -> Option<String> {
    let is_escape = |part: &[u8]| part[0] == b'%' && part[1..].iter().all(u8::is_ascii_hexdigit);
    let encodes = client == "Spark";
    let what = match name {
        _ if name.contains('#') => "'#'",
        // These take `PROFILE#SHARE.SCHEMA.TABLE`.
        _ if name.contains('.') && matches!(client, "Spark" | "Python") => "'.'",
        _ if name.contains('?') && !encodes => "'?'",
        _ if name.as_bytes().windows(3).any(is_escape) && !encodes => "'%' before two hex digits",
        // Their URL parsers take it for a slash.
        _ if name.contains('\\') && matches!(client, "Power BI" | "Tableau") => "'\\'",
        _ => return None,
    };
    Some(format!(
        "the name '{name}' can't be sent, because it contains {what}; share it under another name"
    ))
}

/// A warning if any client can't send one of these names.
pub fn name_warning(names: &[&str]) -> Option<Warning> {
    let problem = |client| names.iter().find_map(|name| unsendable_name(client, name));
    let all = ["Spark", "Python", "Power BI", "Tableau"].into_iter();
    let (clients, problems): (Vec<_>, Vec<_>) = all.filter_map(|c| Some((c, problem(c)?))).unzip();
    let message = format!("for {} {}", clients.join(", "), problems.first()?);
    Some(Warning::new(Advice::ClientCannotRead, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_clients_do_not_encode() {
        for (name, clients) in [
            ("orders#2026", "Spark, Python, Power BI, Tableau"),
            ("a?b", "Python, Power BI, Tableau"),
            ("a%41", "Python, Power BI, Tableau"),
            ("a\\b", "Power BI, Tableau"),
            ("a.b", "Spark, Python"),
        ] {
            let warning = name_warning(&["sales", name]).unwrap();
            assert!(warning.starts_with(&format!("for {clients} the name '{name}'")), "{warning}");
        }
        assert_eq!(name_warning(&["a+b&c;d", "größe", "100%", "5%off"]), None);
    }
}
