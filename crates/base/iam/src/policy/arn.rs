//! Refuses the ARNs and statements of a new policy that can match no request: such a Deny would silently deny nothing.

use super::Statement;
use super::statement::{Matcher, resource_pattern};
use crate::action::{Action, Names};
use crate::pattern::{Part, Pattern};
use std::sync::LazyLock;

const BUCKET: &str = "arn:aws:s3:::";
const WAREHOUSE: &str = "arn:aws:s3tables:::bucket/";
const SHARING: &str = "arn:lakeport:sharing:::";

/// The kinds of resource that requests have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The store itself, and the list of its buckets.
    Store,
    Bucket,
    Object,
    Warehouses,
    Warehouse,
    Table,
    View,
    Sharing,
}

/// Every ARN of a request has one of these shapes.
static SHAPES: LazyLock<Vec<(Kind, Vec<Part>)>> = LazyLock::new(|| {
    let text = |text: &str| Vec::from_iter(text.chars().map(Part::Char));
    let bucket = || vec![Part::Run(|c| matches!(c, 'a'..='z' | '0'..='9' | '.' | '-'))];
    let name = || vec![Part::Run(|c| c != '/')];
    let digits = |n: usize| vec![Part::One(|c| matches!(c, '0'..='9' | 'a'..='f')); n];
    let uuid = || [8, 4, 4, 4, 12].map(digits).join(&Part::Char('-'));
    let key = vec![Part::Run(|_| true)];
    vec![
        (Kind::Object, [text(BUCKET), bucket(), text("/"), key].concat()),
        (Kind::Bucket, [text(BUCKET), bucket()].concat()),
        (Kind::Store, [text(BUCKET), text("*")].concat()),
        (Kind::Warehouse, [text(WAREHOUSE), bucket()].concat()),
        (Kind::Warehouses, [text(WAREHOUSE), text("*")].concat()),
        (Kind::Table, [text(WAREHOUSE), bucket(), text("/table/"), uuid()].concat()),
        (Kind::View, [text(WAREHOUSE), bucket(), text("/view/"), uuid()].concat()),
        (Kind::Sharing, [text(SHARING), text("share/"), name()].concat()),
        (Kind::Sharing, [text(SHARING), text("recipient/"), name()].concat()),
        (Kind::Sharing, [text(SHARING), uuid()].concat()),
    ]
});

fn kinds(pattern: &Pattern) -> impl Iterator<Item = Kind> {
    SHAPES.iter().filter(|(_, shape)| pattern.can_match(shape)).map(|(kind, _)| *kind)
}

/// Whether some request can have a resource that an ARN matches. A malformed one is left to the parser.
pub(crate) fn can_match(arn: &str) -> bool {
    resource_pattern(arn).map_or(true, |pattern| kinds(&pattern).next().is_some())
}

/// The kinds of resource that an action may be performed on, and the form of their ARNs. `None` if that is not certain.
fn targets(action: Action) -> Option<(&'static [Kind], &'static str)> {
    use Action as A;
    Some(match action {
        A::GetObject
        | A::GetObjectVersion
        | A::PutObject
        | A::DeleteObject
        | A::DeleteObjectVersion => (&[Kind::Object], "arn:aws:s3:::BUCKET/*"),
        A::GetTable
        | A::GetTableData
        | A::PutTableData
        | A::UpdateTable
        | A::RenameTable
        | A::DeleteTable => (&[Kind::Table], "arn:aws:s3tables:::bucket/WAREHOUSE/table/*"),
        A::GetView | A::UpdateView | A::RenameView | A::DeleteView => {
            (&[Kind::View], "arn:aws:s3tables:::bucket/WAREHOUSE/view/*")
        }
        A::CreateTable
        | A::CreateView
        | A::CreateNamespace
        | A::DeleteNamespace
        | A::GetNamespace
        | A::ListNamespaces
        | A::ListTables
        | A::ListViews
        | A::GetConfig => (&[Kind::Warehouse], "arn:aws:s3tables:::bucket/WAREHOUSE"),
        _ if action.as_str().starts_with("s3tables:") => (
            &[Kind::Warehouses, Kind::Warehouse, Kind::Table, Kind::View],
            "arn:aws:s3tables:::bucket/…",
        ),
        _ if action.as_str().starts_with("s3:") => {
            (&[Kind::Store, Kind::Bucket, Kind::Object], "arn:aws:s3:::…")
        }
        _ => return None,
    })
}

/// Fails if one of a statement's ARNs matches nothing, or if none of its actions is performed on any of its resources.
pub(super) fn check(statement: &Statement) -> Result<(), String> {
    let Some((patterns, negated)) = statement.resource.as_ref().map(Matcher::parts) else {
        return Ok(());
    };
    let mut selected = Vec::new();
    for pattern in patterns {
        let n_before = selected.len();
        selected.extend(kinds(pattern));
        if selected.len() == n_before {
            let arn = pattern.to_string();
            return Err(format!("the resource {arn:?} can match nothing: {}", remedy(&arn)));
        }
    }
    if negated || patterns.is_empty() {
        return Ok(());
    }
    let mut mismatch = None;
    for &action in Action::ALL.iter().filter(|one| statement.concerns(Names::of(one.as_str()))) {
        match targets(action) {
            Some((kinds, form)) if !kinds.iter().any(|kind| selected.contains(kind)) => {
                mismatch.get_or_insert((action, form));
            }
            _ => return Ok(()),
        }
    }
    // Without a mismatch, it has only actions that this store does not offer.
    mismatch.map_or(Ok(()), |(action, form)| {
        Err(format!(
            "none of its actions is performed on its resources, so it can match nothing: {action} needs a resource such as \
             \"{form}\""
        ))
    })
}

/// Says what to write instead of an ARN that matches nothing.
fn remedy(arn: &str) -> String {
    if let ["arn", partition, service, region, account, rest] =
        arn.splitn(6, ':').collect::<Vec<_>>()[..]
        && let plain = format!("arn:{partition}:{service}:::{rest}")
        && plain != arn
        && !(region == "*" && account == "*")
    {
        let further =
            if can_match(&plain) { String::new() } else { format!("; {}", remedy(&plain)) };
        return format!("ARNs have no region and no account here, so write {plain:?}{further}");
    }
    if can_match(&arn.to_lowercase()) {
        return "bucket names, warehouse names and UUIDs are in lower case".to_owned();
    }
    if arn.starts_with("arn:lakeport:") {
        return format!("write \"{SHARING}share/NAME\" or \"{SHARING}recipient/NAME\"");
    }
    if !arn.starts_with("arn:aws:s3tables:") {
        return format!(
            "write \"{BUCKET}BUCKET\" for a bucket, or \"{BUCKET}BUCKET/PREFIX*\" for objects. A bucket's name has only \
             lower-case letters, digits, dots and hyphens"
        );
    }
    let path = arn.split_once(":bucket/").map_or("", |(_, path)| path);
    let parts: Vec<&str> = path.split('/').collect();
    let warehouse = if parts[0].is_empty() { "WAREHOUSE" } else { parts[0] };
    let by_condition = |kind: &str, conditions: String| {
        format!(
            "write \"{WAREHOUSE}{warehouse}/{kind}*\" with \"Condition\": {{\"StringLike\": {{{conditions}}}}}"
        )
    };
    let in_namespace = |name: &str| format!("\"s3tables:namespace\": {name:?}");
    let of_table = |path: &[&str], kind: &str| {
        let (name, levels) = path.split_last().unwrap_or((&"NAME", &[]));
        let namespace = (!levels.is_empty()).then(|| in_namespace(&levels.join(".")) + ", ");
        let conditions =
            format!("{}\"s3tables:{kind}Name\": {name:?}", namespace.unwrap_or_default());
        format!(
            "the ARN of a {kind} ends in \"/{kind}/UUID\", with the UUID that `lakeport table {}info` shows. To go by a name, \
             which a rename changes, {}",
            if kind == "view" { "view " } else { "" },
            by_condition(&format!("{kind}/"), conditions)
        )
    };
    let to_allow = "To allow access, use `lakeport table grant`";
    match &parts[1..] {
        ["view", path @ ..] => of_table(path, "view"),
        ["table", path @ ..] => format!("{}. {to_allow}", of_table(path, "table")),
        ["namespace", name] | ["namespace", name, "*"] | [name, "*"] => format!(
            "a namespace has no ARN. For its tables and views, {}. {to_allow}",
            by_condition("", in_namespace(name))
        ),
        ["namespace", namespace, "table", name] | [namespace, name] => {
            format!("{}. {to_allow}", of_table(&[*namespace, *name], "table"))
        }
        _ => format!(
            "write \"{WAREHOUSE}WAREHOUSE\", or that followed by \"/*\", \"/table/UUID\" or \"/view/UUID\". Names go into the \
             condition keys s3tables:namespace and s3tables:tableName. {to_allow}"
        ),
    }
}
