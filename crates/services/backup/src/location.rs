//! Where backups are kept: a folder, or a prefix in a bucket of another S3 endpoint.

use crate::error::Error;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;
use url::Url;

const DEFAULT_REGION: &str = "us-east-1";
const TEXT_BYTES_MAX: usize = 1_024;

/// A validated location. Its serialised form contains the secret key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Location {
    Folder {
        path: PathBuf,
    },
    S3 {
        endpoint: String,
        region: String,
        bucket: String,
        prefix: String,
        access_key: String,
        secret_key: String,
    },
}

/// What an `s3://` location needs besides its URL.
#[derive(Clone, Default)]
pub struct S3Options {
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub access_key: Option<String>,
    pub secret_key: Option<String>,
}

impl Location {
    /// Parses an absolute path or `s3://BUCKET[/PREFIX]`. The endpoint and the credentials have no defaults.
    pub fn parse(text: &str, s3: S3Options) -> Result<Self, Error> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(invalid("the backup location is longer than 1024 bytes"));
        }
        if let Some(rest) = text.strip_prefix("s3://") {
            return Self::parse_s3(rest, s3);
        }
        if !text.starts_with('/') || text.split('/').any(|segment| segment == "..") {
            return Err(invalid(
                "a backup location is an absolute path without '..', or s3://BUCKET/PREFIX",
            ));
        }
        if s3.endpoint.or(s3.region).or(s3.access_key).or(s3.secret_key).is_some() {
            return Err(invalid(
                "an endpoint, a region and credentials apply only to s3:// locations",
            ));
        }
        Ok(Self::Folder { path: text.into() })
    }

    fn parse_s3(rest: &str, s3: S3Options) -> Result<Self, Error> {
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = object_store::path::Path::parse(prefix);
        let prefix = prefix.map_err(|error| invalid(format!("invalid prefix: {error}")))?;
        let (Some(endpoint), Some(access_key), Some(secret_key)) =
            (s3.endpoint, s3.access_key, s3.secret_key)
        else {
            return Err(invalid(
                "an s3:// location needs --endpoint, --access-key and --secret-file",
            ));
        };
        let region = s3.region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        let is_name = |b: u8| b.is_ascii_alphanumeric() || b"-._".contains(&b);
        check("bucket name", bucket, is_name)?;
        check("region", &region, is_name)?;
        check("access key", &access_key, |b| b.is_ascii_graphic())?;
        check("secret key", &secret_key, |b| !b.is_ascii_control())?;
        Ok(Self::S3 {
            endpoint: origin(&endpoint)?,
            region,
            bucket: bucket.to_owned(),
            prefix: prefix.into(),
            access_key,
            secret_key,
        })
    }

    pub fn endpoint(&self) -> Option<&str> {
        match self {
            Self::Folder { .. } => None,
            Self::S3 { endpoint, .. } => Some(endpoint),
        }
    }

    pub fn region(&self) -> Option<&str> {
        match self {
            Self::Folder { .. } => None,
            Self::S3 { region, .. } => Some(region),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder { path } => path.display().fmt(f),
            Self::S3 { bucket, prefix, .. } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn invalid(message: impl Into<String>) -> Error {
    Error::Invalid(message.into())
}

fn check(what: &str, text: &str, is_allowed: impl Fn(u8) -> bool) -> Result<(), Error> {
    if (1..=TEXT_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed) {
        Ok(())
    } else {
        Err(invalid(format!("the {what} is empty, too long or has invalid characters")))
    }
}

/// The text is not quoted in errors: it may contain a password.
fn origin(endpoint: &str) -> Result<String, Error> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.as_str() == format!("{}/", url.origin().ascii_serialization())
    };
    let url = Url::parse(endpoint).ok().filter(is_plain);
    let url = url.ok_or_else(|| invalid("the endpoint must be http(s)://HOST[:PORT]"))?;
    Ok(url.origin().ascii_serialization())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> S3Options {
        S3Options {
            endpoint: Some("https://Backup.example.net:443/".into()),
            region: None,
            access_key: Some("id".into()),
            secret_key: Some("hunter2".into()),
        }
    }

    #[test]
    fn s3_needs_an_explicit_endpoint_and_credentials() {
        let location = Location::parse("s3://b/p/q/", options()).unwrap();
        assert_eq!(format!("{location:?}"), "s3://b/p/q");
        assert_eq!(location.endpoint(), Some("https://backup.example.net"));
        let changes: [fn(&mut S3Options); 7] = [
            |s3| s3.endpoint = None,
            |s3| s3.access_key = None,
            |s3| s3.secret_key = None,
            |s3| s3.secret_key = Some(String::new()),
            |s3| s3.access_key = Some("a\nb".into()),
            |s3| s3.endpoint = Some("https://id:hunter2@example.net".into()),
            |s3| s3.endpoint = Some("example.net:9000".into()),
        ];
        for change in changes {
            let mut s3 = options();
            change(&mut s3);
            let error = Location::parse("s3://b", s3).unwrap_err();
            assert!(!error.to_string().contains("hunter2"));
        }
    }

    #[test]
    fn a_folder_is_an_absolute_path() {
        let parse = |text| Location::parse(text, S3Options::default());
        assert!(parse("/mnt/backup").is_ok());
        for bad in ["", "backup", "/mnt/../x", "gs://b", "s3://"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert!(Location::parse("/mnt/backup", options()).is_err());
    }
}
