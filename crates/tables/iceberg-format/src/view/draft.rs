use super::read::check_queries;
use super::{VersionLogEntry, ViewMetadata, ViewUpdate, ViewVersion};
use crate::error::Error;
use crate::json::{Json, Object};
use crate::limits::VERSIONS_MAX;
use crate::schema::{Schema, check_new};
use crate::table::{FORMAT_VERSION_MAX, without_trailing_slash};
use lakeport_types::TimestampMs;
use std::collections::{BTreeSet, HashSet};
use uuid::Uuid;

/// The default of `version.history.num-entries`.
const VERSIONS_KEPT_DEFAULT: usize = 10;

/// View metadata between two updates of a commit.
pub(super) struct Draft<'a> {
    base: &'a ViewMetadata,
    view: ViewMetadata,
    now_ms: i64,
    last_schema: Option<i32>,
    last_version: Option<i32>,
    added_versions: HashSet<i32>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(base: &'a ViewMetadata, now: TimestampMs) -> Self {
        Self {
            base,
            view: base.clone(),
            now_ms: i64::try_from(now.0).unwrap_or(i64::MAX),
            last_schema: None,
            last_version: None,
            added_versions: HashSet::new(),
        }
    }

    pub(super) fn apply(&mut self, update: &ViewUpdate) -> Result<(), Error> {
        match update {
            ViewUpdate::AssignUuid(uuid) => self.assign_uuid(*uuid)?,
            ViewUpdate::UpgradeFormatVersion => {}
            ViewUpdate::AddSchema(schema) => self.add_schema(schema)?,
            // A view has no files but its metadata, so it may move, which tables may not.
            ViewUpdate::SetLocation(location) => {
                without_trailing_slash(location).clone_into(&mut self.view.location);
            }
            ViewUpdate::SetProperties(properties) => {
                self.view.properties.extend(properties.iter().cloned());
            }
            ViewUpdate::RemoveProperties(names) => {
                self.view.properties.retain(|name, _| !names.contains(name));
            }
            ViewUpdate::AddVersion(version) => {
                self.add_version(version).map_err(|e| e.within("view-version"))?;
            }
            ViewUpdate::SetCurrentVersion(id) => self.set_current_version(*id)?,
        }
        Ok(())
    }

    fn assign_uuid(&self, uuid: Uuid) -> Result<(), Error> {
        if uuid == self.view.uuid {
            Ok(())
        } else {
            refused("assign-uuid", "the UUID of a view can't be changed")
        }
    }

    fn add_schema(&mut self, schema: &Schema) -> Result<(), Error> {
        let schemas = &mut self.view.schemas;
        let id = match schemas.iter().find(|s| s.is_same(schema)) {
            Some(same) => same.id(),
            None => {
                check_room("add-schema", schemas)?;
                check_new(schema, FORMAT_VERSION_MAX).map_err(|e| e.within("schema"))?;
                let id = schemas.iter().map(|s| s.id()).max();
                let id = id.map_or(0, |id| id.saturating_add(1));
                schemas.push(schema.with_id(id));
                id
            }
        };
        self.last_schema = Some(id);
        Ok(())
    }

    /// Adds a version, unless the view has one that is the same in all but its id and time.
    fn add_version(&mut self, version: &Object) -> Result<(), Error> {
        let mut version = version.clone();
        if version.find("schema-id")? == Some(-1) {
            let Some(last) = self.last_schema else {
                return refused("add-view-version", "schema -1: none was added");
            };
            version.set("schema-id", Json::int(last));
        }
        let same = self.view.versions.iter().find(|v| is_same(&v.json, &version));
        if let Some(same) = same {
            self.last_version = Some(same.id);
            return Ok(());
        }
        check_room("add-view-version", &self.view.versions)?;
        check_queries(&version)?;
        let requested = version.find("version-id")?.unwrap_or(1);
        let ids = self.view.versions.iter().map(|v| v.id.saturating_add(1));
        let id = ids.fold(requested.max(1), i32::max);
        version.set("version-id", Json::int(id));
        self.view.versions.push(ViewVersion::read(version)?);
        self.added_versions.insert(id);
        self.last_version = Some(id);
        Ok(())
    }

    fn set_current_version(&mut self, id: i32) -> Result<(), Error> {
        const ACTION: &str = "set-current-view-version";
        let id = match (id, self.last_version) {
            (-1, None) => return refused(ACTION, "-1: no version was added"),
            (-1, Some(last)) => last,
            (id, _) => id,
        };
        let Some(version) = self.view.versions.iter().find(|v| v.id == id) else {
            return refused(ACTION, format!("version {id} does not exist"));
        };
        if self.view.current_version_id != id {
            let at_ms =
                if self.added_versions.contains(&id) { version.timestamp_ms } else { self.now_ms };
            self.view.current_version_id = id;
            self.view.version_log.push(VersionLogEntry::new(at_ms, id));
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<ViewMetadata, Error> {
        self.view.check()?;
        self.check_dialects()?;
        self.expire_versions();
        Ok(self.view)
    }

    /// An engine that replaces a view must not drop the SQL dialects that other engines read it in.
    fn check_dialects(&self) -> Result<(), Error> {
        const ALLOWED: &str = "replace.drop-dialect.allowed";
        let allowed = self.view.properties.get(ALLOWED);
        if allowed.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Ok(());
        }
        let dialects = |view: &ViewMetadata| -> BTreeSet<String> {
            let current = view.versions.iter().find(|v| v.id == view.current_version_id);
            let queries = current.map(ViewVersion::queries).unwrap_or_default();
            queries.into_iter().map(|(dialect, _)| dialect.to_lowercase()).collect()
        };
        let old = dialects(self.base);
        let new = dialects(&self.view);
        if old.is_subset(&new) {
            return Ok(());
        }
        let rendered = |dialects: BTreeSet<String>| Vec::from_iter(dialects).join(", ");
        let old = rendered(old);
        let new = rendered(new);
        let reason = format!(
            "the dialects would change from {old} to {new}: set {ALLOWED} to true to allow dropping one"
        );
        refused("set-current-view-version", reason)
    }

    /// Keeps the newest versions, the current one and those of this commit, and the part of the version log that has no
    /// gap.
    fn expire_versions(&mut self) {
        let view = &mut self.view;
        let kept = view.properties.get("version.history.num-entries");
        let kept = kept.and_then(|n| n.parse().ok()).unwrap_or(VERSIONS_KEPT_DEFAULT);
        let current = view.current_version_id;
        let must_stay = |id: i32| id == current || self.added_versions.contains(&id);
        let mut ids: Vec<i32> = view.versions.iter().map(|v| v.id).collect();
        ids.sort_by_key(|id| (std::cmp::Reverse(must_stay(*id)), std::cmp::Reverse(*id)));
        let n_must_stay = ids.iter().filter(|id| must_stay(**id)).count();
        let expired: HashSet<i32> = ids.into_iter().skip(n_must_stay.max(kept)).collect();
        view.versions.retain(|v| !expired.contains(&v.id));
        let log = &mut view.version_log;
        if let Some(gap) = log.iter().rposition(|e| expired.contains(&e.version_id)) {
            log.drain(..=gap);
        }
    }
}

fn check_room<T>(action: &'static str, list: &[T]) -> Result<(), Error> {
    match list.len() {
        0..VERSIONS_MAX => Ok(()),
        _ => refused(action, format!("the view has reached the limit of {VERSIONS_MAX}")),
    }
}

fn is_same(a: &Object, b: &Object) -> bool {
    let without_id = |version: &Object| {
        let mut version = version.clone();
        version.take("version-id");
        version.take("timestamp-ms");
        version
    };
    without_id(a) == without_id(b)
}

fn refused<T>(action: &'static str, reason: impl Into<String>) -> Result<T, Error> {
    Err(Error::Refused { action, reason: reason.into() })
}
