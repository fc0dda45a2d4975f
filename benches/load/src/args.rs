//! The command line.

use crate::transport::trusting;
use rustls::ClientConfig;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Makes the bucket; done before if it is there.
    Bucket,
    Put,
    Get,
    /// GETs of the keys and PUTs of new ones, over several addresses. Failures are counted.
    Offer,
    /// GET of `range_bytes` at a random multiple of them.
    Range,
    /// Reads every key once and compares every byte.
    Verify,
    /// All keys of the bucket by pages, once after the other.
    List,
    /// Writes the objects as files below `directory` instead, for a static server beside.
    Files,
    /// Reads of `size` bytes anywhere in files below `directory`, without a server.
    DiskRead,
    /// Synced writes of `size` bytes to them.
    DiskWrite,
}

#[derive(Clone, Debug)]
pub(crate) struct Args {
    pub(crate) operation: Operation,
    pub(crate) address: String,
    pub(crate) access_key: String,
    pub(crate) secret_key: String,
    pub(crate) bucket: String,
    pub(crate) prefix: String,
    /// Bytes of an object.
    pub(crate) size: usize,
    /// Keys `0..keys` are written and read.
    pub(crate) keys: u64,
    pub(crate) clients: usize,
    /// How long to work; with `count`, at most.
    pub(crate) time: Duration,
    /// Not measured, in front.
    pub(crate) warmup: Duration,
    /// Number of operations, in order of the keys, instead of a time.
    pub(crate) count: Option<u64>,
    pub(crate) range_bytes: usize,
    /// Ranges begin at multiples of this.
    pub(crate) range_step: usize,
    /// Where every range begins, instead of anywhere.
    pub(crate) range_from: Option<usize>,
    pub(crate) page: usize,
    /// Requests per second of `offer`.
    pub(crate) rate: Option<f64>,
    /// One of so many of its requests is a GET. The others are PUTs of `upload_size` bytes.
    pub(crate) download_every: u64,
    pub(crate) upload_size: usize,
    /// Whether the payload of a PUT is hashed into the signature.
    pub(crate) signed_payload: bool,
    /// Whether requests carry a signature at all; a static server wants none.
    pub(crate) anonymous: bool,
    /// The path and query of every request instead of a key, such as those of a presigned URL.
    pub(crate) target: Option<String>,
    /// Processes whose use is reported.
    pub(crate) pids: Vec<u32>,
    pub(crate) directory: PathBuf,
    /// With it, connections use TLS.
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

pub(crate) const USAGE: &str =
    "bench-load bucket|put|get|range|verify|list|files|disk-read|disk-write
  --address HOST:PORT
  [--access-key K] [--secret-key S] [--bucket bench] [--prefix o/] [--size 4096] [--keys 1000]
  [--clients 16] [--seconds 5] [--warmup-seconds 0] [--count N] [--range-bytes 65536]
  [--range-step 65536] [--range-from N] [--page 1000] [--signed-payload yes|no] [--anonymous yes|no] [--pids 1,2]
  [--directory DIR] [--target /PATH?QUERY] [--ca-file PEM]
bench-load offer --address HOST:PORT,… [--rate PER_SECOND] [--download-every 1] [--upload-size 4096] …
bench-load catalog …: has a usage of its own";

impl Args {
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, String> {
        let operation = match args.next().as_deref() {
            Some("bucket") => Operation::Bucket,
            Some("put") => Operation::Put,
            Some("get") => Operation::Get,
            Some("offer") => Operation::Offer,
            Some("range") => Operation::Range,
            Some("verify") => Operation::Verify,
            Some("list") => Operation::List,
            Some("files") => Operation::Files,
            Some("disk-read") => Operation::DiskRead,
            Some("disk-write") => Operation::DiskWrite,
            _ => return Err(USAGE.to_owned()),
        };
        let mut parsed = Self {
            operation,
            address: String::new(),
            access_key: "minioadmin".to_owned(),
            secret_key: "minioadmin".to_owned(),
            bucket: "bench".to_owned(),
            prefix: "o/".to_owned(),
            size: 4096,
            keys: 1000,
            clients: 16,
            time: Duration::from_secs(5),
            warmup: Duration::ZERO,
            count: None,
            range_bytes: 64 << 10,
            range_step: 64 << 10,
            range_from: None,
            page: 1000,
            rate: None,
            download_every: 1,
            upload_size: 4096,
            signed_payload: false,
            anonymous: false,
            target: None,
            pids: Vec::new(),
            directory: PathBuf::new(),
            tls: None,
        };
        while let Some(name) = args.next() {
            let value = args.next().ok_or(format!("{name} wants a value"))?;
            parsed.set(&name, value)?;
        }
        if parsed.address.is_empty() || parsed.clients == 0 || parsed.keys == 0 {
            return Err(USAGE.to_owned());
        }
        let range_end = parsed.range_from.unwrap_or(0).checked_add(parsed.range_bytes);
        if operation == Operation::Range && range_end.is_none_or(|end| end > parsed.size) {
            return Err("a range ends behind the object".to_owned());
        }
        Ok(parsed)
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), String> {
        let fault = |e: &dyn std::fmt::Display| format!("{name} {value}: {e}");
        let number = || value.parse::<u64>().map_err(|e| fault(&e));
        let small = || value.parse::<usize>().map_err(|e| fault(&e));
        let yes = || match &*value {
            "yes" => Ok(true),
            "no" => Ok(false),
            _ => Err(fault(&"yes or no")),
        };
        let time = || {
            let seconds = value.parse::<f64>().map_err(|e| fault(&e))?;
            Duration::try_from_secs_f64(seconds).map_err(|e| fault(&e))
        };
        match name {
            "--size" => self.size = small()?,
            "--keys" => self.keys = number()?,
            "--clients" => self.clients = small()?,
            "--seconds" => self.time = time()?,
            "--warmup-seconds" => self.warmup = time()?,
            "--count" => self.count = Some(number()?),
            "--range-bytes" => self.range_bytes = small()?,
            "--range-step" => self.range_step = small()?.max(1),
            "--range-from" => self.range_from = Some(small()?),
            "--rate" => {
                let rate = value.parse().ok().filter(|rate: &f64| rate.is_normal() && *rate > 0.0);
                self.rate = Some(rate.ok_or_else(|| fault(&"expected a positive number"))?);
            }
            "--download-every" => self.download_every = number()?.max(1),
            "--upload-size" => self.upload_size = small()?,
            "--page" => self.page = small()?,
            "--signed-payload" => self.signed_payload = yes()?,
            "--anonymous" => self.anonymous = yes()?,
            "--pids" => {
                let pids = value.split(',').map(str::parse);
                self.pids = pids.collect::<Result<_, _>>().map_err(|e| fault(&e))?;
            }
            "--directory" => self.directory = value.into(),
            "--ca-file" => self.tls = Some(trusting(&value).map_err(|e| fault(&e))?),
            "--address" => self.address = value,
            "--access-key" => self.access_key = value,
            "--secret-key" => self.secret_key = value,
            "--bucket" => self.bucket = value,
            "--target" => self.target = Some(value),
            "--prefix" => self.prefix = value,
            _ => return Err(format!("{name} is not known\n{USAGE}")),
        }
        Ok(())
    }
}
