use super::read::check_format_version;
use crate::error::Error;
use crate::json::{Json, Object};
use crate::limits::UPDATES_MAX;
use crate::request::Identifier;
use crate::schema::Schema;
use crate::update::{part, remove_properties, set_properties, text};
use uuid::Uuid;

/// A view update, as clients send it.
#[derive(Clone, Debug, PartialEq)]
pub enum ViewUpdate {
    AssignUuid(Uuid),
    /// `upgrade-format-version`, to the only one there is.
    UpgradeFormatVersion,
    /// `add-schema`; the catalog may assign another `schema-id`.
    AddSchema(Schema),
    SetLocation(String),
    SetProperties(Vec<(String, String)>),
    RemoveProperties(Vec<String>),
    /// `add-view-version`; its schema may be -1, the one that was added last.
    AddVersion(Object),
    /// `set-current-view-version`; -1 is the one that was added last.
    SetCurrentVersion(i32),
}

impl ViewUpdate {
    fn read(mut json: Object) -> Result<Self, Error> {
        let json = &mut json;
        let action = text(json, "action")?;
        Ok(match action.to_ascii_lowercase().as_str() {
            "assign-uuid" => Self::AssignUuid(json.need("uuid")?),
            "upgrade-format-version" => {
                check_format_version(json.need("format-version")?)?;
                Self::UpgradeFormatVersion
            }
            "add-schema" => Self::AddSchema(part(json, "schema", Schema::read)?),
            "set-location" => Self::SetLocation(text(json, "location")?),
            "set-properties" => Self::SetProperties(set_properties(json)?),
            "remove-properties" => Self::RemoveProperties(remove_properties(json)?),
            "add-view-version" => Self::AddVersion(part(json, "view-version", Ok)?),
            "set-current-view-version" => Self::SetCurrentVersion(json.need("view-version-id")?),
            _ => return Err(Error::UnknownAction { action }),
        })
    }
}

/// What must hold for a commit to a view: `assert-view-uuid`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ViewRequirement(pub Uuid);

impl ViewRequirement {
    fn read(json: &Object) -> Result<Self, Error> {
        let kind: &str = json.need("type")?;
        if kind.eq_ignore_ascii_case("assert-view-uuid") {
            return Ok(Self(json.need("uuid")?));
        }
        let kind = kind.to_owned();
        Err(Error::UnknownRequirement { kind })
    }
}

/// A `CommitViewRequest`.
#[derive(Clone, Debug, PartialEq)]
pub struct ViewCommit {
    /// The view, if the request names it; it is also in the path.
    pub identifier: Option<Identifier>,
    pub requirements: Vec<ViewRequirement>,
    /// The updates, in order.
    pub updates: Vec<ViewUpdate>,
}

impl ViewCommit {
    pub fn parse(body: &[u8]) -> Result<Self, Error> {
        let mut json = Json::parse_request(body)?;
        let identifier = match json.get("identifier") {
            Some(_) => Some(part(&mut json, "identifier", |i| Identifier::read(&i))?),
            None => None,
        };
        Ok(Self {
            identifier,
            requirements: json.list("requirements", UPDATES_MAX, ViewRequirement::read)?,
            updates: json.take_list("updates", UPDATES_MAX, ViewUpdate::read)?,
        })
    }
}
