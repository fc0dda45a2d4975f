//! `lakeport mb`, `rb`, `ls`, `cat`, `cp` and `rm`: buckets and objects without a second tool.

mod copy;

use crate::Task;
use crate::admin::human_bytes;
use crate::catalog::shared::shares_at;
use crate::confirm::confirm;
use crate::output::escaped;
use crate::s3::{Page, S3};
use crate::store::Store;
use crate::{ClientError, Context, alias_of};
use clap::Subcommand;
use lakeport_diagnostics::counted;
use serde_json::json;
use std::io::ErrorKind;

/// The commands for buckets and objects.
#[derive(Subcommand)]
pub enum ObjectCommand {
    /// Create a bucket
    #[command(before_help = "Examples:\n  lakeport mb here/analytics")]
    Mb {
        /// The new bucket
        #[arg(value_name = "ALIAS/BUCKET")]
        target: String,
        /// Succeed if the bucket exists
        #[arg(long, short = 'p')]
        ignore_existing: bool,
    },
    /// Remove an empty bucket
    #[command(before_help = "Examples:\n  lakeport rb here/analytics")]
    Rb {
        /// The bucket
        #[arg(value_name = "ALIAS/BUCKET")]
        target: String,
    },
    /// List buckets or objects
    #[command(
        before_help = "Examples:\n  lakeport ls here\n  lakeport ls -r here/analytics/exports/"
    )]
    Ls {
        /// A store, a bucket, a folder or an object
        #[arg(value_name = "ALIAS[/BUCKET[/PATH]]")]
        target: String,
        /// Include the objects of subfolders
        #[arg(long, short)]
        recursive: bool,
    },
    /// Copy files to a store, from it, or between stores
    Cp(copy::CopyArgs),
    /// Write objects to standard output
    #[command(before_help = "Examples:\n  lakeport cat here/analytics/exports/sales.csv")]
    Cat {
        /// The objects
        #[arg(required = true, value_name = "ALIAS/BUCKET/KEY")]
        targets: Vec<String>,
    },
    /// Remove objects
    #[command(before_help = "Examples:
  lakeport rm here/analytics/exports/sales.csv
  lakeport rm -r --force here/analytics/exports/")]
    Rm {
        /// The objects, or with --recursive the folders
        #[arg(required = true, value_name = "ALIAS/BUCKET/KEY")]
        targets: Vec<String>,
        /// Remove every object in the folder and its subfolders
        #[arg(long, short)]
        recursive: bool,
        /// Confirm the removal of folders and of shared files, as --yes does
        #[arg(long, short)]
        force: bool,
    },
}

/// `ALIAS[/BUCKET[/KEY]]`. Missing parts are empty.
#[derive(Clone)]
struct Remote {
    s3: S3,
    alias: String,
    bucket: String,
    key: String,
}

impl Remote {
    fn parse(text: &str, context: &Context) -> Result<Self, ClientError> {
        let mut parts = text.splitn(3, '/').map(str::to_owned);
        let [alias, bucket, key] = std::array::from_fn(|_| parts.next().unwrap_or_default());
        if bucket.is_empty() && !key.is_empty() {
            return Err(ClientError::usage(
                format!("'{text}' has an empty bucket name"),
                "write ALIAS/BUCKET/KEY",
            ));
        }
        let s3 = S3::new(Store::new(alias_of(&alias)?, &context.trust)?);
        Ok(Self { s3, alias, bucket, key })
    }

    fn in_bucket(self) -> Result<Self, ClientError> {
        if self.bucket.is_empty() {
            Err(ClientError::usage(
                format!("'{}' names no bucket", self.alias),
                "write ALIAS/BUCKET",
            ))
        } else {
            Ok(self)
        }
    }

    fn bucket_only(self) -> Result<Self, ClientError> {
        if self.key.is_empty() {
            self.in_bucket()
        } else {
            Err(ClientError::usage(
                format!("'{self}' is not a bucket"),
                "write ALIAS/BUCKET; folders need not be created",
            ))
        }
    }

    /// The prefix of the objects in it, taken as a folder.
    fn folder(&self) -> String {
        if self.key.is_empty() || self.key.ends_with('/') {
            self.key.clone()
        } else {
            format!("{}/", self.key)
        }
    }

    fn with_key(&self, key: String) -> Self {
        Self { key, ..self.clone() }
    }

    fn not_found(&self, what: &'static str) -> ClientError {
        ClientError::NotFound { what, name: self.to_string() }
    }

    /// A page of what is in it, taken as a folder.
    async fn entries(&self, is_recursive: bool, token: Option<&str>) -> Result<Page, ClientError> {
        let bucket = &self.bucket;
        let folder = self.folder();
        self.s3.entries(bucket, &folder, is_recursive, token).await
    }

    /// The first page of all objects in it. A folder without any does not exist.
    async fn first_objects(&self) -> Result<Page, ClientError> {
        let (entries, token) = self.entries(true, None).await?;
        if entries.is_empty() && token.is_none() && !self.key.is_empty() {
            return Err(self.not_found("object or folder"));
        }
        Ok((entries, token))
    }

    /// For the name of an object.
    async fn refuse_if_also_folder(&self, is_recursive: bool) -> Result<(), ClientError> {
        if is_recursive && !self.entries(false, None).await?.0.is_empty() {
            let remedy = "add a slash for the folder, or omit --recursive for the object";
            return Err(ClientError::usage(
                format!("'{self}' is both an object and a folder"),
                remedy,
            ));
        }
        Ok(())
    }

    /// `None` if there is no object with this key.
    async fn size(&self) -> Result<Option<u64>, ClientError> {
        if self.key.is_empty() { Ok(None) } else { self.s3.size(&self.bucket, &self.key).await }
    }
}

impl std::fmt::Display for Remote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.key.as_str() {
            "" => write!(f, "{}/{}", self.alias, self.bucket),
            key => write!(f, "{}/{}/{}", self.alias, self.bucket, escaped(key, &[])),
        }
    }
}

pub fn run(command: ObjectCommand, context: &Context) -> Task<'_> {
    Box::pin(async move {
        let parse = |text: &str| Remote::parse(text, context);
        let bucket_done = |target: &Remote, done: &str| {
            let text = format!("Bucket '{}' {done}.", target.bucket);
            context.out.done("Bucket", &json!({ "bucket": target.bucket }), &text)
        };
        match command {
            ObjectCommand::Mb { target, ignore_existing } => {
                let target = parse(&target)?.bucket_only()?;
                match target.s3.create_bucket(&target.bucket).await {
                    Err(error) if ignore_existing && error.code().starts_with("BucketAlready") => {
                        bucket_done(&target, "exists")
                    }
                    created => created.and_then(|()| bucket_done(&target, "created")),
                }
            }
            ObjectCommand::Rb { target } => {
                let target = parse(&target)?.bucket_only()?;
                target.s3.delete_bucket(&target.bucket).await?;
                bucket_done(&target, "removed")
            }
            ObjectCommand::Ls { target, recursive } => {
                list(&parse(&target)?, recursive, context).await
            }
            ObjectCommand::Cp(args) => copy::run(args, context).await,
            ObjectCommand::Cat { targets } => {
                for target in targets {
                    match copy::download(
                        &parse(&target)?.in_bucket()?,
                        &mut std::io::stdout(),
                        "standard output",
                        &|_| {},
                    )
                    .await
                    {
                        Err(ClientError::Local { source, .. })
                            if source.kind() == ErrorKind::BrokenPipe =>
                        {
                            break;
                        }
                        other => other?,
                    }
                }
                Ok(())
            }
            ObjectCommand::Rm { targets, recursive, force } => {
                let context = &context.confirmed_by(force);
                for target in targets {
                    remove(&parse(&target)?.in_bucket()?, recursive, context).await?;
                }
                Ok(())
            }
        }
    })
}

/// Prints each page as it arrives, so the columns have fixed widths.
async fn list(target: &Remote, is_recursive: bool, context: &Context) -> Result<(), ClientError> {
    let folder = target.folder();
    let mut token = None;
    let mut is_empty = true;
    let print = |entry: &crate::s3::Entry, kind: &str, base: &str| {
        context.out.result(kind, entry, || {
            let time = entry.last_modified.as_deref().and_then(|time| time.get(..19));
            let time = time.map(|time| format!("{}Z", time.replace('T', " "))).unwrap_or_default();
            let name =
                entry.key.strip_prefix(base).filter(|name| !name.is_empty()).unwrap_or(&entry.key);
            format!(
                "{time:20}  {:>10}  {}",
                entry.size.map(human_bytes).unwrap_or_default(),
                escaped(name, &[])
            )
        })
    };
    loop {
        let (entries, next) = match target.bucket.as_str() {
            "" => target.s3.buckets(token.as_deref()).await?,
            _ => target.entries(is_recursive, token.as_deref()).await?,
        };
        for entry in &entries {
            let kind = match entry.size {
                Some(_) => "Object",
                None if target.bucket.is_empty() => "Bucket",
                None => "Folder",
            };
            print(entry, kind, &folder)?;
        }
        is_empty &= entries.is_empty();
        token = next;
        if token.is_none() {
            break;
        }
    }
    if is_empty && !target.key.is_empty() {
        let (entries, _) = target.s3.entries(&target.bucket, &target.key, false, None).await?;
        let object = entries.iter().find(|entry| entry.key == target.key);
        return print(object.ok_or_else(|| target.not_found("object or folder"))?, "Object", "");
    }
    if is_empty {
        context.out.note("no results");
    }
    Ok(())
}

/// Asks before a removal. The sentence about its shares is printed also if `--yes` has answered.
async fn ask(shares: Option<String>, question: &str, context: &Context) -> Result<(), ClientError> {
    let Some(shares) = shares else {
        return confirm(context, question).await;
    };
    confirm(context, &format!("{shares} {question}")).await?;
    if context.change.yes {
        context.out.note(&shares);
    }
    Ok(())
}

async fn remove(target: &Remote, is_recursive: bool, context: &Context) -> Result<(), ClientError> {
    let done = |n: usize| {
        let text = format!("Removed {} at '{target}'.", counted(n as u64, "object"));
        context.out.done(
            "Removal",
            &json!({ "bucket": target.bucket, "key": target.key, "objects": n }),
            &text,
        )
    };
    let is_folder = is_recursive && target.folder() == target.key;
    let is_object = !is_folder && target.size().await?.is_some();
    if is_object {
        target.refuse_if_also_folder(is_recursive).await?;
        if let Some(shares) = shares_at(&target.alias, &target.bucket, &target.key, context).await {
            ask(Some(shares), &format!("Remove '{target}'?"), context).await?;
        }
        target.s3.delete_all(&target.bucket, std::slice::from_ref(&target.key)).await?;
        return done(1);
    }
    let (mut entries, mut token) = target.first_objects().await?;
    if !is_recursive {
        return Err(ClientError::usage(
            format!("'{target}' is a folder"),
            "pass --recursive to remove every object in it",
        ));
    }
    let shares = shares_at(&target.alias, &target.bucket, &target.folder(), context).await;
    ask(shares, &format!("Remove every object in '{target}'?"), context).await?;
    let mut n_removed = 0;
    loop {
        let keys: Vec<String> = entries.into_iter().map(|entry| entry.key).collect();
        if !keys.is_empty() {
            target.s3.delete_all(&target.bucket, &keys).await?;
        }
        n_removed += keys.len();
        if token.is_none() {
            return done(n_removed);
        }
        context.out.note(&format!("{n_removed} objects removed so far"));
        (entries, token) = target.entries(true, token.as_deref()).await?;
    }
}
