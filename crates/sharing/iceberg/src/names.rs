//! The keys under which Iceberg clients read a restricted table. Format: `docs/internals/formats/rewrite-cache.md`.
//!
//! A key says what it is generated from, so any node can serve it. Its check binds it to one recipient and to the table as
//! it is shared now. The check authorises, so it ends with the sealing key, as the credentials that read it do.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lakeport_gateway::{CONVERTED_FOLDER, GENERATED_FOLDER, Sealer, split_generated};
use lakeport_metadata::control::{Properties, SharedTable};
use serde_json::{Value, json};
use uuid::Uuid;

/// The bits of a pin that hold its version. A time in milliseconds fits.
const VERSION_BITS: u32 = 42;

/// The values that differ between two loads of a table by one recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) version: u64,
    /// The value of `current_date`, if a filter uses it.
    pub(crate) day: Option<i32>,
    pub(crate) claims: Properties,
    /// Whether its manifests are shared with other versions. The keys of its copies then have the first shared version
    /// instead of its own.
    pub(crate) appends: bool,
}

impl Load {
    /// Encodes the load as a JSON array, whose last element is `true`, or 2 if it appends.
    pub(crate) fn encode(&self) -> String {
        let form = if self.appends { json!(2) } else { json!(true) };
        URL_SAFE_NO_PAD.encode(json!([self.version, self.day, self.claims, form]).to_string())
    }

    fn decode(text: &str) -> Option<Self> {
        let json = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (version, day, claims, form): (_, _, _, Value) = serde_json::from_slice(&json).ok()?;
        Some(Self { version, day, claims, appends: form == 2 })
    }
}

#[derive(Clone)]
pub(crate) struct Names {
    key: blake3::Hash,
    /// The table's location as clients see it. No object is there.
    pub(crate) location: String,
}

impl Names {
    pub(crate) fn new(sealer: &Sealer, table: &SharedTable, recipient: Uuid, epoch: u32) -> Self {
        let scope = format!("{} {} {recipient} {epoch}", table.id, table.generation);
        Self {
            key: blake3::keyed_hash(
                sealer.derive("names of copies for Iceberg clients").expose(),
                scope.as_bytes(),
            ),
            location: format!("s3://{}/{CONVERTED_FOLDER}/{}", table.source.bucket(), table.id),
        }
    }

    fn check(&self, load: &str, name: &str) -> blake3::Hash {
        blake3::keyed_hash(self.key.as_bytes(), format!("{load}/{name}").as_bytes())
    }

    pub(crate) fn uri(&self, load: &Load, name: &str) -> String {
        self.uris(load)(name)
    }

    /// Returns [`Self::uri`] for the files of one load.
    pub(crate) fn uris<'a>(&'a self, load: &Load) -> impl Fn(&str) -> String + use<'a> {
        let load = load.encode();
        move |name: &str| {
            format!(
                "{}/{GENERATED_FOLDER}/{load}/{}/{name}",
                self.location,
                self.check(&load, name)
            )
        }
    }

    /// Verifies a key that [`Self::uri`] has made, and returns its load and name.
    pub(crate) fn parse<'k>(&self, key: &'k str) -> Option<(Load, &'k str)> {
        let (load, rest) = split_generated(key)?.1.split_once('/')?;
        let (check, name) = rest.split_once('/')?;
        // Hashes are compared in constant time.
        blake3::Hash::from_hex(check).ok().filter(|check| *check == self.check(load, name))?;
        Some((Load::decode(load)?, name))
    }

    /// Returns the pin that credentials record for a load: its version, and enough of its claims to tell a recipient's users apart.
    pub(crate) fn pin(&self, load: &Load) -> u64 {
        let Load { version, claims, .. } = load;
        let hash = self.check("", &json!(claims).to_string());
        let claims = u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]));
        (claims << VERSION_BITS) ^ version
    }

    /// Returns the version of a pin, if it has the claims of this load.
    pub(crate) fn pinned_version(&self, pin: u64, load: &Load) -> Option<u64> {
        Some(pin ^ self.pin(load) ^ load.version).filter(|version| version >> VERSION_BITS == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_pins_belong_to_one_recipient_and_its_claims() {
        let names =
            |key: &[u8]| Names { key: blake3::hash(key), location: "s3://lake/t".to_owned() };
        let load = |version, tenant: &str| Load {
            version,
            day: Some(9),
            claims: [("tenant".into(), vec![tenant.into()])].into(),
            appends: version == 5,
        };
        let own = names(b"a");
        let uri = names(b"a").uri(&load(3, "x"), "1.parquet");
        assert_eq!(own.parse(&uri), Some((load(3, "x"), "1.parquet")));
        assert_eq!(load(3, "x").encode(), URL_SAFE_NO_PAD.encode(r#"[3,9,{"tenant":["x"]},true]"#));
        assert_eq!(own.parse(&own.uri(&load(5, "x"), "a")), Some((load(5, "x"), "a")));
        assert_eq!(names(b"b").parse(&uri), None);
        assert_eq!(own.parse(&uri.replace("1.parquet", "2.parquet")), None);
        assert_eq!(own.parse(&uri.replace(&load(3, "x").encode(), &load(3, "y").encode())), None);
        assert_eq!(own.pinned_version(own.pin(&load(5, "x")), &load(3, "x")), Some(5));
        assert_eq!(own.pinned_version(own.pin(&load(3, "y")), &load(3, "x")), None);
    }
}
