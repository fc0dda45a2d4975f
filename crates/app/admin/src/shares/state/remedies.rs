//! The remedies of each cause. One with a command is offered only while that command can succeed.

use super::derive::{Absent, Cause};
use super::repair::{Repair, flag};
use crate::error::AdminError;
use crate::mirrors::Place;
use crate::shares::iceberg_views::report;
use crate::shares::view::some_of;
use lakeport_admin_api::{
    Alteration, RemedyAction, ShareChange, StartVersion, TableOptionsView, TableRemedy,
};
use lakeport_diagnostics::{Code, shell_word};
use lakeport_metadata::control::{
    CatalogName, ControlView, Publishing, Share, SharedTable, TableSource,
};

/// A name in a share.
#[derive(Clone, Copy)]
struct Subject<'a> {
    share: &'a Share,
    schema: &'a str,
    name: &'a str,
}

impl<'a> Subject<'a> {
    fn of(share: &'a Share, table: &'a SharedTable) -> Self {
        Self { share, schema: &table.schema, name: &table.name }
    }

    fn path(self) -> String {
        format!("{}/{}", self.schema, self.name)
    }

    fn command(self, action: RemedyAction, text: &str, verb: &str, flags: &str) -> TableRemedy {
        let command =
            format!("lakeport share {verb} ALIAS/{} {flags}", shell_word(&self.share.name));
        TableRemedy { action, command: Some(command.trim_end().to_owned()), ..manual(text) }
    }

    fn update(self, text: &str, flags: &str, change: ShareChange) -> TableRemedy {
        TableRemedy {
            change: Some(change),
            ..self.command(RemedyAction::Update, text, "update", flags)
        }
    }

    fn alter(self, text: &str, flags: &str, options: TableOptionsView) -> TableRemedy {
        let alteration = Alteration {
            schema: Some(self.schema.to_owned()),
            name: Some(self.name.to_owned()),
            options,
            ..Alteration::default()
        };
        let flags = format!("{} {flags}", flag("--table", &self.path()));
        self.update(text, &flags, ShareChange { alter: vec![alteration], ..ShareChange::default() })
    }

    fn remove(self) -> TableRemedy {
        let change = ShareChange { remove: vec![self.path()], ..ShareChange::default() };
        self.update("To remove it from the share", &flag("--remove", &self.path()), change)
    }

    fn reattach(self, text: &str) -> TableRemedy {
        self.command(RemedyAction::Reattach, text, "update", &flag("--reattach", &self.path()))
    }

    fn publish(self) -> TableRemedy {
        self.command(
            RemedyAction::Publish,
            "To publish the latest version of all tables",
            "publish",
            "",
        )
    }
}

fn manual(text: &str) -> TableRemedy {
    TableRemedy { action: RemedyAction::Manual, text: text.to_owned(), ..TableRemedy::default() }
}

/// The remedies of every cause that needs neither the table's files nor a recipient's name.
pub(super) fn of_table(
    view: &ControlView,
    share: &Share,
    table: &SharedTable,
    cause: &Cause,
) -> Result<Vec<TableRemedy>, AdminError> {
    let subject = Subject::of(share, table);
    let in_place = "To share the table that is in its place now, with the same restrictions";
    Ok(match cause {
        Cause::BucketDeleted(_) | Cause::TableDropped if table.discovered => Vec::new(),
        Cause::BucketDeleted(bucket) => {
            let has_table = match table.source.catalog_name() {
                Some(name) => view.table_named(name)?.is_some(),
                None => view.bucket(bucket)?.is_some(),
            };
            let reattach = has_table.then(|| subject.reattach(in_place));
            reattach.into_iter().chain([subject.remove()]).collect()
        }
        Cause::TableDropped if view.successor(&table.source)?.is_some() => {
            vec![subject.reattach(in_place)]
        }
        Cause::TableDropped if table.follows_name() => {
            vec![
                manual("Write a table under its name, which then takes its place"),
                subject.remove(),
            ]
        }
        Cause::TableDropped => vec![manual("Undrop or restore the table"), subject.remove()],
        Cause::TableReplaced => vec![subject.reattach(in_place)],
        Cause::AheadOfData if view.is_read_only() => Vec::new(),
        Cause::AheadOfData => {
            vec![subject.reattach("To share the rows that this site has, after checking them")]
        }
        Cause::ViewChanged => of_view(view, subject, table)?,
        Cause::ViewOutdated => {
            let text = "To see why, if that takes more than a moment";
            vec![subject.command(RemedyAction::Manual, text, "sync", "")]
        }
        Cause::NotPublished | Cause::PublishedSchema => match &table.publishing {
            Publishing::Manual => vec![subject.publish()],
            Publishing::Reference(name) => {
                vec![manual(&format!(
                    "Point the branch or tag '{name}' at the table's latest snapshot"
                ))]
            }
            _ => vec![manual("It opens when a later version has passed the share's delay")],
        },
        Cause::BeforeStartVersion => {
            let options = TableOptionsView {
                start_version: Some(StartVersion::Current),
                ..TableOptionsView::default()
            };
            vec![subject.alter(
                "To start at the version that they have",
                "--start-version current",
                options,
            )]
        }
        Cause::UnreadableColumns => {
            let text = "Drop these columns, or remove the table from the share and add it without unreadable columns";
            vec![manual(text), subject.remove()]
        }
        Cause::Unreadable => vec![manual("Repair or restore the table"), subject.remove()],
        Cause::SchemaChanged => {
            let text = "Undo the change of its schema, or set all its filters, masks and listed columns again";
            vec![manual(text), subject.remove()]
        }
        Cause::Mirror(fault) => {
            Place::of(view, &table.source)?.map(|place| fault.remedies(&place)).unwrap_or_default()
        }
        Cause::SuccessorWaits
        | Cause::Property(_)
        | Cause::TableWithheld
        | Cause::TableSkipped
        | Cause::SourceUnreadable
        | Cause::ColumnsChanged => Vec::new(),
    })
}

fn of_view(
    view: &ControlView,
    subject: Subject<'_>,
    table: &SharedTable,
) -> Result<Vec<TableRemedy>, AdminError> {
    let (Some(shared), TableSource::Uniform(base)) = (&table.options.view, &table.source) else {
        return Ok(Vec::new());
    };
    let warehouse = &base.warehouse;
    let name = CatalogName { warehouse, namespace: &shared.table_namespace, table: &shared.table };
    // A changed view may read another table.
    let has_table = !shared.pending.is_empty() || view.table_named(name)?.is_some();
    Ok(match report::version(view, table)?.filter(|_| has_table) {
        Some(version) => {
            let approved = format!("{}@{version}", subject.path());
            let flags = flag("--approve-view", &approved);
            let change = ShareChange { approve_views: vec![approved], ..ShareChange::default() };
            vec![subject.update("To share this version of the view", &flags, change)]
        }
        None => vec![manual("Create the view and its table again"), subject.remove()],
    })
}

pub(super) fn of_repair(share: &Share, table: &SharedTable, repair: Repair) -> TableRemedy {
    let text = if repair.steps.is_empty() {
        "To accept the columns that have these names now, after checking them".to_owned()
    } else {
        format!("To {}", some_of(&repair.steps))
    };
    let flags = repair.flags();
    let written = flags.as_ref().map(|flags| flags.join(" ")).unwrap_or_default();
    let mut remedy = Subject::of(share, table).alter(&text, &written, repair.options);
    if flags.is_none() {
        remedy.command = None;
        remedy.text.push_str(", use the console or the admin API");
    }
    remedy
}

pub(super) fn of_absent(
    view: &ControlView,
    share: &Share,
    absent: &Absent,
) -> Result<Vec<TableRemedy>, AdminError> {
    let subject = Subject { share, schema: &absent.schema, name: &absent.name };
    Ok(match absent.condition.cause {
        Cause::TableWithheld => {
            let options = TableOptionsView { exempt: Some(true), ..TableOptionsView::default() };
            let restrict = manual("Give it a filter, a mask or a column list");
            vec![restrict, subject.alter("To share all of it", "--exempt on", options)]
        }
        Cause::SourceUnreadable => {
            let source = view.schema(share.id, subject.schema)?.and_then(|schema| schema.source);
            let source = source.unwrap_or_default();
            let is_new =
                view.bucket(&source.bucket)?.is_some_and(|now| now.id.0 != source.bucket_id);
            Vec::from_iter(
                is_new.then(|| subject.reattach("To share the new bucket with the same options")),
            )
        }
        _ => Vec::new(),
    })
}

/// `recipient` is the first refused one that the caller may see.
pub(super) fn of_property(property: &str, recipient: Option<&str>) -> TableRemedy {
    let Some(recipient) = recipient else {
        return manual(
            "Give each recipient a value that fits, and replace tokens of the share, which have no properties",
        );
    };
    TableRemedy {
        action: RemedyAction::SetProperty,
        text: format!("To give {recipient} its value"),
        command: Some(format!(
            "lakeport recipient update ALIAS/{} {}=VALUE",
            shell_word(recipient),
            flag("--property", property)
        )),
        change: None,
        recipient: Some(recipient.to_owned()),
        property: Some(property.to_owned()),
    }
}

/// The remedies as sentences.
pub(crate) fn passage(remedies: &[TableRemedy]) -> String {
    let sentence = |remedy: &TableRemedy| match &remedy.command {
        Some(command) => format!("{}, run `{command}`", remedy.text),
        None => remedy.text.clone(),
    };
    Vec::from_iter(remedies.iter().map(sentence)).join(". ")
}

/// The code by which programs know a cause in a warning.
pub(super) fn code_of<'a>(table: &'a SharedTable, cause: &'a Cause) -> Option<Code<'a>> {
    let schema = table.schema.as_str();
    let table = table.name.as_str();
    Some(match cause {
        Cause::BucketDeleted(_) => Code::BucketDeleted { schema, table },
        Cause::TableReplaced => Code::TableReplaced { schema, table },
        Cause::ViewChanged => Code::ViewChanged { schema, table },
        Cause::SchemaChanged => Code::TableClosed,
        Cause::Property(refusal) if !refusal.problem.is_set => {
            Code::MissingProperty { property: &refusal.problem.property }
        }
        _ => return None,
    })
}
