//! Authorisation for creating a table in a location that already holds files.
//!
//! Access to a table grants access to the files in its location. A table can therefore be created
//! only in an empty location, or by a caller who may already read, write and delete the files
//! there. Otherwise the permission to create tables would open the whole bucket.
//!
//! A client that stages a table writes files before it creates the table. The table's UUID, which
//! only the server can generate, proves that the location was empty when it was staged, and for
//! which principal.

use crate::api::{CatalogApi, Warehouse};
use crate::error::{Error, Kind};
use crate::location::Location;
use crate::request::CatalogRequest;
use crate::rights::{Name, On};
use lakeport_diagnostics::Code;
use lakeport_gateway::Sealer;
use lakeport_iam::Action as A;
use lakeport_object::{ListObjects, ListVersions};
use lakeport_types::TimestampMs;
use std::sync::Arc;
use std::time::Duration;
use uuid::{Builder, Uuid};

/// How long a staged table can wait for its commit. The client writes the first rows in this time.
const STAGED_FOR: Duration = Duration::from_hours(24);

/// How far the clock of the staging node may be ahead of the clock of the committing node.
const AHEAD_MINUTES: u32 = 5;

const MINUTE_MS: u64 = 60_000;

/// Issues and verifies the UUIDs of staged tables. A UUID has three bytes for the minute, three
/// random bytes, and a keyed hash of these, the principal and the location. 74 bits of the hash
/// remain after the version and variant bits.
pub(crate) struct Claims {
    sealer: Arc<Sealer>,
}

impl Claims {
    pub(crate) fn new(sealer: &Arc<Sealer>) -> Self {
        Self { sealer: Arc::clone(sealer) }
    }

    /// Issues the UUID of a table that `principal` may create in the empty `location`. `random`
    /// supplies the random bytes.
    pub(crate) fn claim(
        &self,
        principal: &str,
        location: &Location,
        now: TimestampMs,
        random: Uuid,
    ) -> Uuid {
        let [.., minute_2, minute_1, minute_0] = (now.0 / MINUTE_MS).to_be_bytes();
        let [a, b, c, ..] = *random.as_bytes();
        self.uuid([minute_2, minute_1, minute_0, a, b, c], principal, location)
    }

    fn is_claimed(
        &self,
        uuid: Uuid,
        principal: &str,
        location: &Location,
        now: TimestampMs,
    ) -> bool {
        let [a, b, c, d, e, f, ..] = *uuid.as_bytes();
        let made = u32::from_be_bytes([0, a, b, c]);
        // The three-byte minute counter wraps every 31 years.
        #[allow(clippy::cast_possible_truncation, reason = "the lower bytes are wanted")]
        let now = ((now.0 / MINUTE_MS) as u32).wrapping_add(AHEAD_MINUTES);
        let age = now.wrapping_sub(made) & 0x00ff_ffff;
        let is_young = u64::from(age.saturating_sub(AHEAD_MINUTES)) * 60 <= STAGED_FOR.as_secs();
        is_young && uuid == self.uuid([a, b, c, d, e, f], principal, location)
    }

    fn uuid(&self, start: [u8; 6], principal: &str, location: &Location) -> Uuid {
        let key = self.sealer.derive("places of staged tables");
        let mut hasher = blake3::Hasher::new_keyed(key.expose());
        hasher.update(&start);
        hasher.update(&(principal.len() as u64).to_le_bytes());
        hasher.update(principal.as_bytes());
        hasher.update(location.url().as_bytes());
        let mut bytes = [0; 16];
        hasher.finalize_xof().fill(&mut bytes);
        bytes[..6].copy_from_slice(&start);
        Builder::from_random_bytes(bytes).into_uuid()
    }
}

impl CatalogRequest {
    /// Whether `claim` proves that the location was empty when it was staged for the caller.
    pub(crate) fn has_claimed(&self, claim: Uuid, location: &Location) -> bool {
        self.api.claims.is_claimed(claim, &self.principal(), location, self.api.now())
    }

    /// Checks that the caller may create a table with `uuid` in a location of their choice. Returns
    /// whether the location holds files that are not the table's. Fails if it holds files that the
    /// caller may not access.
    pub(crate) async fn check_new_location(
        &self,
        warehouse: &Warehouse,
        location: &Location,
        uuid: Option<Uuid>,
    ) -> Result<bool, Error> {
        let is_claimed = uuid.is_some_and(|uuid| self.has_claimed(uuid, location));
        if is_claimed || self.is_empty(warehouse, location).await? {
            return Ok(false);
        }
        self.authorize_files(location).await?;
        Ok(true)
    }

    /// Returns the location and UUID of the caller's staged table, if the query names one (see
    /// [`crate::access`]). Writing the first rows may outlast the vended credentials, so they can
    /// be refreshed before the table exists. Fails if the caller may no longer create the table.
    pub(crate) async fn staged(
        &self,
        warehouse: &Warehouse,
        name: &Name<'_>,
    ) -> Result<Option<(Location, Uuid)>, Error> {
        let uuid = self.query("staged").map(Uuid::parse_str);
        let location = self.query("location").map(Location::parse);
        let (Some(Ok(uuid)), Some(Ok(location))) = (uuid, location) else {
            return Ok(None);
        };
        if !self.has_claimed(uuid, &location) {
            return Ok(None);
        }
        location.check_warehouse(warehouse.name())?;
        self.may(A::CreateTable, On::New(warehouse.name(), name)).await?;
        Ok(Some((location, uuid)))
    }

    /// Checks that the caller already has the access to the files in `location` that a table there
    /// would grant.
    pub(crate) async fn authorize_files(&self, location: &Location) -> Result<(), Error> {
        for action in [A::GetObject, A::PutObject, A::DeleteObject] {
            let may = self.may(action, On::Files(location)).await;
            may.map_err(|error| match error.kind {
                Kind::Forbidden => {
                    let action = action.as_str();
                    let url = location.url();
                    let why = format!("a table at {url} would give access to the files already there, and you are not allowed to perform {action} on all of them");
                    Error::new(Kind::Forbidden, why).with_code(Code::DeniedByPolicy)
                }
                _ => error,
            })?;
        }
        Ok(())
    }

    /// Whether there is no object below `location`.
    pub(crate) async fn is_empty(
        &self,
        warehouse: &Warehouse,
        location: &Location,
    ) -> Result<bool, Error> {
        let bucket = self.api.bucket(warehouse).await?;
        let request = ListObjects::new(&bucket, format!("{}/", location.key()), 1);
        let page = self.api.engine.list_objects(&request).await;
        let page = page.map_err(|error| Error::of_file(&error, &location.url()))?;
        Ok(page.objects.is_empty())
    }
}

impl CatalogApi {
    /// Whether the location has any object version, including those of deleted objects that a
    /// versioned bucket could restore.
    pub(crate) async fn has_versions(
        &self,
        warehouse: &Warehouse,
        location: &Location,
    ) -> Result<bool, Error> {
        let bucket = self.bucket(warehouse).await?;
        let request = ListVersions {
            bucket: &bucket,
            prefix: format!("{}/", location.key()),
            delimiter: String::new(),
            key_marker: String::new(),
            version_marker: String::new(),
            max_keys: 1,
        };
        let page = self.engine.list_versions(&request).await;
        let page = page.map_err(|error| Error::of_file(&error, &location.url()))?;
        Ok(!page.versions.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SeededRandom;

    #[test]
    fn a_claim_is_for_one_principal_one_location_and_a_day() {
        let random = Arc::new(SeededRandom::new(1));
        let claims =
            Claims::new(&Arc::new(Sealer::new(&lakeport_types::Secret::new([7; 32]), random)));
        let location = |url| Location::parse(url).unwrap();
        // This is the last minute before the counter wraps.
        let then = TimestampMs(0x0200_0000 * MINUTE_MS - 1);
        let after = |hours: u64| TimestampMs(then.0 + hours * 60 * MINUTE_MS);
        let t = location("s3://lake/t");
        let uuid = claims.claim("anna", &t, then, Uuid::from_u128(u128::MAX / 3));
        assert_eq!(uuid.get_version_num(), 4);
        assert!(claims.is_claimed(uuid, "anna", &t, then));
        assert!(claims.is_claimed(uuid, "anna", &t, after(23)));
        assert!(!claims.is_claimed(uuid, "anna", &t, after(25)));
        // The verifying node's clock may be slightly behind.
        let before = |minutes: u64| TimestampMs(then.0 - minutes * MINUTE_MS);
        assert!(claims.is_claimed(uuid, "anna", &t, before(1)));
        assert!(!claims.is_claimed(uuid, "anna", &t, before(6)));
        assert!(!claims.is_claimed(uuid, "eve", &t, then));
        assert!(!claims.is_claimed(uuid, "anna", &location("s3://lake/t2"), then));
        for bit in 0..128 {
            let other = Uuid::from_u128(uuid.as_u128() ^ 1 << bit);
            assert!(!claims.is_claimed(other, "anna", &t, then), "{bit}");
        }
    }
}
