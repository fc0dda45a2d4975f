//! Compares policies by their statements. A statement that no single other one covers counts as a difference.

use super::edits::{text_of, without};
use serde_json::{Value, json};

/// The statements of the policies that apply together.
#[derive(Default)]
pub(crate) struct Statements(Vec<Statement>);

struct Statement {
    actions: Vec<String>,
    resources: Vec<String>,
    /// The effect, principals, conditions and negated lists, and the version of its policy.
    rest: Value,
}

fn list(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        Value::Null => &[],
        one => std::slice::from_ref(one),
    }
}

/// Whether the `outer` patterns match all that the `inner` ones do.
fn includes(outer: &[String], inner: &[String]) -> bool {
    let covers = |outer: &String, inner: &String| {
        outer == inner
            || outer
                .strip_suffix('*')
                .is_some_and(|start| !start.contains('$') && inner.starts_with(start))
    };
    outer.is_empty() == inner.is_empty()
        && inner.iter().all(|one| outer.iter().any(|all| covers(all, one)))
}

impl Statement {
    fn covers(&self, other: &Self) -> bool {
        self.rest == other.rest
            && includes(&self.actions, &other.actions)
            && includes(&self.resources, &other.resources)
    }

    fn principal(&self) -> Option<String> {
        let principal = self.rest.get("Principal")?;
        let names = text_of(principal.get("AWS").unwrap_or(principal));
        Some(if names == "*" { "everybody".to_owned() } else { names })
    }

    fn text(&self) -> String {
        let except = |field: &str| {
            self.rest.get(field).map(|all| format!("everything but {}", text_of(all)))
        };
        let resources = except("NotResource").unwrap_or_else(|| self.resources.join(", "));
        let mut words = vec![except("NotAction").unwrap_or_else(|| self.actions.join(", "))];
        words.extend((!resources.is_empty()).then(|| format!("on {resources}")));
        words.extend(
            self.principal().or_else(|| except("NotPrincipal")).map(|who| format!("to {who}")),
        );
        words.extend(self.rest.get("Condition").map(|condition| format!("if {condition}")));
        words.join(" ")
    }
}

impl Statements {
    pub(crate) fn add(&mut self, document: &str) {
        let policy: Value = serde_json::from_str(document).unwrap_or_default();
        let unreadable = json!({ "Action": "what an unreadable policy says", "Text": document });
        for statement in list(policy.get("Statement").unwrap_or(&unreadable))
            .iter()
            .filter(|one| one.is_object())
        {
            let texts = |field: &str| list(&statement[field]).iter().map(text_of).collect();
            let mut rest = without(statement.clone(), &["Sid", "Action", "Resource"]);
            // The version decides only whether variables are substituted.
            if statement.to_string().contains('$') {
                rest["Version"] = policy["Version"].clone();
            }
            self.0.push(Statement { actions: texts("Action"), resources: texts("Resource"), rest });
        }
    }

    fn beyond<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Statement> {
        self.0.iter().filter(|own| !other.0.iter().any(|one| one.covers(own)))
    }

    /// What `new` grants and what it withdraws, compared with these.
    pub(crate) fn compare(&self, new: &Self) -> (Vec<String>, Vec<String>) {
        let (mut widens, mut narrows) = (Vec::new(), Vec::new());
        for added in new.beyond(self) {
            match added.rest["Effect"] == "Deny" {
                true => narrows.push(format!("now denies {}", added.text())),
                false => widens.push(format!("now allows {}", added.text())),
            }
        }
        for removed in self.beyond(new) {
            match removed.rest["Effect"] == "Allow" {
                true => narrows.push(format!("loses the statement that allows {}", removed.text())),
                false => widens.push(format!("loses the statement that denies {}", removed.text())),
            }
        }
        (widens, narrows)
    }

    /// The principals of the statements that differ between two bucket policies.
    pub(crate) fn principals(&self, new: &Self) -> Vec<String> {
        let differing = self.beyond(new).chain(new.beyond(self));
        differing.map(|one| one.principal().unwrap_or_else(|| "everybody".to_owned())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn widens(old: &Value, new: &Value) -> bool {
        let [old, new] = [old, new].map(|statement| {
            let mut all = Statements::default();
            all.add(&json!({ "Statement": statement }).to_string());
            all
        });
        !old.compare(&new).0.is_empty()
    }

    #[test]
    fn only_what_is_known_to_be_narrower_does_not_widen() {
        let of = |effect: &str, action: &str, on: &str| json!({ "Effect": effect, "Action": action, "Resource": on });
        for (narrow, wide) in [
            (json!([]), of("Allow", "s3:Get*", "a")),
            (of("Allow", "s3:Get*", "a"), of("Allow", "s3:*", "a")),
            (of("Allow", "s3:*", "a/b/*"), of("Allow", "s3:*", "a/*")),
            (of("Deny", "s3:*", "a/*"), of("Deny", "s3:*", "a/b")),
            (of("Deny", "s3:*", "a"), json!([])),
        ] {
            assert!(widens(&narrow, &wide) && !widens(&wide, &narrow), "{narrow} {wide}");
        }
        for field in ["Condition", "Principal", "NotAction", "NotResource"] {
            let [a, b] = ["a", "a*"].map(|value| json!({ "Effect": "Allow", field: value }));
            assert!(widens(&a, &b) && widens(&b, &a) && !widens(&a, &a), "{field}");
        }
    }
}
