//! `lakeport alias`: which stores this user knows.

use crate::Context;
use crate::Task;
use crate::admin::text;
use crate::alias_file::{Alias, AliasFile};
use crate::api::Api;
use crate::error::ClientError;
use crate::store::{Store, parse_url};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::io::BufRead;

/// Longest name of an alias, in characters: a name is typed.
const NAME_MAX: usize = 64;

/// Names for stores, with the credentials for them
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport alias set here http://localhost:9000 minioadmin minioadmin
  lakeport alias set lake https://lake.example.net - - < credentials.txt
  lakeport alias list")]
pub struct AliasArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Add or replace an alias; it remembers the path given by --ca-file
    Set(SetArgs),
    #[command(before_help = "Examples:\n  lakeport alias list")]
    /// List aliases, without their secrets
    #[command(visible_alias = "ls")]
    List,
    /// Show an alias, without its secret
    #[command(before_help = "Examples:\n  lakeport alias info here")]
    Info {
        /// Alias name
        name: String,
    },
    #[command(before_help = "Examples:\n  lakeport alias remove here")]
    /// Remove an alias
    #[command(visible_alias = "rm")]
    Remove {
        /// Alias name
        name: String,
    },
}

#[derive(Args)]
#[command(before_help = "Examples:
  lakeport alias set here http://localhost:9000 minioadmin minioadmin
  lakeport alias set lake https://lake.example.net KEY SECRET --ca-file ca.crt
  printf '%s\\n' \"$KEY\" \"$SECRET\" | lakeport alias set lake https://lake.example.net - -")]
struct SetArgs {
    /// Alias name
    name: String,
    /// Endpoint: scheme://host[:port]
    url: String,
    /// Access key id, or - to read it from standard input
    #[arg(default_value = "-", value_name = "KEY")]
    access_key: String,
    /// Secret key, or - to read it from standard input
    #[arg(default_value = "-", value_name = "SECRET")]
    secret_key: String,
    /// Session token of temporary credentials, or - to read it from standard input. A running mirror takes over a new one
    #[arg(long, value_name = "TOKEN")]
    session_token: Option<String>,
    /// Region, for a store that accepts only its own and does not name it
    #[arg(long, value_name = "NAME", value_parser = lakeport_client::region::parse_region)]
    region: Option<String>,
    /// Accept the charges for buckets with Requester Pays
    #[arg(long)]
    requester_pays: bool,
    /// Don't verify copies against this store's ETags, which only look like MD5s
    #[arg(long)]
    opaque_etags: bool,
    /// Skip the check of the endpoint and credentials
    #[arg(long)]
    no_check: bool,
}

pub fn run(args: AliasArgs, context: &Context) -> Task<'_> {
    Box::pin(async move {
        match args.verb {
            Verb::Set(args) => set(args, context).await,
            Verb::List => list(None, context),
            Verb::Info { name } => list(Some(&name), context),
            Verb::Remove { name } => {
                let removed = AliasFile::of_this_user()?.change(|aliases| {
                    aliases.remove(&name).ok_or_else(|| ClientError::NoSuchAlias(name.clone()))
                })?;
                let object = json!({ "alias": name, "url": removed.url });
                context.out.done("Alias", &object, &format!("Removed alias '{name}'."))
            }
        }
    })
}

async fn set(args: SetArgs, context: &Context) -> Result<(), ClientError> {
    check_name(&args.name)?;
    let url = parse_url(&args.url)?;
    let ca_file = context.trust.ca_file.as_deref().map(|file| {
        let absolute = std::fs::metadata(file).and_then(|_| std::path::absolute(file));
        absolute.map_err(|e| ClientError::local(file.display().to_string(), e))
    });
    let mut input = std::io::stdin().lock();
    let alias = Alias {
        url: url.as_str().trim_end_matches('/').to_owned(),
        access_key: given_or_read(args.access_key, "access key", &mut input)?,
        secret_key: given_or_read(args.secret_key, "secret key", &mut input)?,
        session_token: args
            .session_token
            .map(|token| given_or_read(token, "session token", &mut input))
            .transpose()?,
        ca_file: ca_file.transpose()?,
        region: args.region,
        requester_pays: args.requester_pays,
        opaque_etags: args.opaque_etags,
    };
    drop(input);
    if !args.no_check {
        check(&alias, context).await?;
    }
    let summary = json!({ "alias": args.name, "url": alias.url, "accessKey": alias.access_key });
    AliasFile::of_this_user()?.change(|aliases| Ok(aliases.insert(args.name.clone(), alias)))?;
    context.out.done("Alias", &summary, &format!("Added alias '{}'.", args.name))
}

/// Whether an S3 store lists its buckets for this key, or refuses only for its permissions or the region.
async fn is_s3_key(store: &Store) -> Result<bool, ClientError> {
    let response = store.send(crate::store::Ask::s3(&reqwest::Method::GET, "/")).await?;
    Ok(crate::s3::Element::parse(&store.body(response).await?).is_some_and(|root| {
        root.name == "ListAllMyBucketsResult"
            || matches!(root.text_at("Code"), "AccessDenied" | "AuthorizationHeaderMalformed")
    }))
}

fn check_name(name: &str) -> Result<(), ClientError> {
    let is_good = name.len() <= NAME_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
    if is_good {
        return Ok(());
    }
    Err(ClientError::usage(
        format!("invalid alias name '{name}'"),
        "use up to 64 letters, digits, '-', '_' and '.', starting with a letter or digit",
    ))
}

fn given_or_read(
    given: String,
    what: &str,
    input: &mut impl BufRead,
) -> Result<String, ClientError> {
    let text = if given == "-" {
        let mut line = String::new();
        input.read_line(&mut line).map_err(|e| ClientError::local("standard input", e))?;
        line.trim_end_matches(['\n', '\r']).to_owned()
    } else {
        given
    };
    if text.is_empty() {
        let remedy = "pass it as an argument, or on standard input: KEY on one line, SECRET on the next, then any TOKEN";
        return Err(ClientError::usage(format!("the {what} is missing"), remedy));
    }
    Ok(text)
}

/// Any answer that only a proven identity gets will do: not everybody may see the server's state.
async fn check(alias: &Alias, context: &Context) -> Result<(), ClientError> {
    let api = Api::new(alias.clone(), &context.trust)?;
    match api.get(&lakeport_admin_api::GET_INFO, []).await {
        Err(ClientError::Refused { code, .. }) if code == "AccessDenied" => Ok(()),
        Err(ClientError::Network { url, cause }) => {
            let cause = format!("{cause} (use --no-check to save the alias anyway)");
            Err(ClientError::Network { url, cause })
        }
        // The source of a migration or of a mirror.
        Err(error @ ClientError::Foreign { .. }) => {
            let store = Store::new(alias.clone(), &context.trust)?;
            let checked = crate::migrate::check_minio_credentials(&store).await;
            if !matches!(checked, Some(Ok(()))) && is_s3_key(&store).await? {
                return Ok(());
            }
            checked.unwrap_or(Err(error))
        }
        other => other.map(drop),
    }
}

fn list(name: Option<&str>, context: &Context) -> Result<(), ClientError> {
    let summaries: Vec<Value> = AliasFile::of_this_user()?
        .read()?
        .into_iter()
        .map(|(name, a)| json!({ "alias": name, "url": a.url, "accessKey": a.access_key }))
        .collect();
    context.out.list_or_item(name, "Alias", &summaries, &["ALIAS", "URL", "ACCESS KEY"], |v| {
        vec![text(v, "alias"), text(v, "url"), text(v, "accessKey")]
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        for good in ["here", "it", "a-b_c.d", "9x"] {
            assert!(check_name(good).is_ok(), "{good}");
        }
        for bad in ["", "-a", "a/b", "a b", "ä", &"x".repeat(65)] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn credentials_by_line() {
        let mut input = "KEY\r\nSECRET\n".as_bytes();
        assert_eq!(given_or_read("-".into(), "key", &mut input).unwrap(), "KEY");
        assert_eq!(given_or_read("given".into(), "key", &mut input).unwrap(), "given");
        assert_eq!(given_or_read("-".into(), "key", &mut input).unwrap(), "SECRET");
        assert_eq!(given_or_read("-".into(), "key", &mut input).unwrap_err().exit_code(), 2);
    }
}
