//! `--register`: gives mirrored Delta tables the names that `lakeport table register --prefix` would give them.

use lakeport_client::names::{Namespace, parse_namespace};
use lakeport_client::registration::{Registration, Status, name_of, register, url_of};
use lakeport_client::{ClientError, Context};
use lakeport_diagnostics::shell_word;
use lakeport_table_read::TableRef;
use reqwest::Method;
use serde_json::json;

pub(super) struct Names {
    namespace: Namespace,
    /// The folder of the target from whose subfolders the names come.
    root: TableRef,
}

impl Names {
    /// Reads `WAREHOUSE/NAMESPACE`. Nothing is sent yet.
    pub(super) fn new(alias: &str, word: &str, root: &TableRef) -> Result<Self, ClientError> {
        let words = [alias.to_owned(), word.to_owned()];
        let namespace = parse_namespace(&words, "--register WAREHOUSE/NAMESPACE")?;
        Ok(Self { namespace, root: root.clone() })
    }

    /// Creates the namespace, and those around it, unless they exist.
    pub(super) async fn create_namespace(&self, context: &Context) -> Result<(), ClientError> {
        let Namespace { alias, warehouse, levels } = &self.namespace;
        let catalog = context.catalog(alias)?;
        let mut missing = Vec::new();
        for depth in (1..=levels.len()).rev() {
            let joined = catalog.joined(warehouse, &levels[..depth]).await?;
            match catalog.get(&[warehouse, "namespaces", &joined], &[]).await {
                Err(error) if error.code() == "NoSuchNamespaceException" => missing.push(depth),
                // A key may register tables in a namespace whose properties it may not read.
                Err(error) if error.exit_code() != 4 => return Err(error),
                _ => break,
            }
        }
        for depth in missing.into_iter().rev() {
            let body = json!({ "namespace": levels[..depth] });
            match catalog.change(Method::POST, &[warehouse, "namespaces"], &[], &body).await {
                Err(error) if error.exit_code() != 6 => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Registers the table in a folder of the target. One that has a name already keeps it.
    pub(super) async fn give(
        &self,
        folder: &TableRef,
        context: &Context,
    ) -> Result<(), ClientError> {
        let key = folder.key("");
        let name = name_of(&self.root, key.strip_prefix(&self.root.key("")).unwrap_or(&key));
        let mut tables = [Registration::new(&name, url_of(folder))];
        let sent = Box::pin(register(&self.namespace, &mut tables, false, context)).await;
        let [table] = tables;
        let cause = match sent {
            Ok(_) if table.status != Status::Skipped || table.registered_as.is_some() => {
                return Ok(());
            }
            Ok(_) => table.refusal(),
            Err(error) => error,
        };
        let Namespace { alias, warehouse, .. } = &self.namespace;
        let path = shell_word(&format!("{alias}/{warehouse}/{}/NAME", self.namespace.rendered()));
        let remedy = match cause.exit_code() {
            2 | 6 => format!(
                "choose its name with `lakeport table register {path} --location {}`",
                shell_word(&url_of(folder))
            ),
            _ => cause.remedy(),
        };
        let message = format!("it is copied, but can't get the name '{name}': {cause}");
        Err(ClientError::refused(409, "NotRegistered", &message).with_remedy(&remedy))
    }
}
