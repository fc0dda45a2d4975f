//! The frames between the node and a worker. Both run the same binary, so the format has no version.

use crate::error::Error;
use crate::store::{ObjectFacts, StoreError};
use crate::table_ref::TableRef;
use arrow::array::RecordBatch;
use arrow::buffer::Buffer;
use arrow_ipc::reader::StreamDecoder;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt::Display;
use std::ops::Range;

/// The kinds of frames.
pub(super) mod kind {
    /// To the worker: a [`super::Start`], with the task as the body.
    pub(crate) const START: u8 = 1;
    /// To the worker: the answer to `READ`, `HEAD` or `ASK`.
    pub(crate) const REPLY: u8 = 2;
    /// To the worker, in place of an answer: nobody waits for the task any more.
    pub(crate) const CANCELLED: u8 = 3;
    pub(crate) const READ: u8 = 4;
    pub(crate) const HEAD: u8 = 5;
    pub(crate) const SEND: u8 = 6;
    pub(crate) const ASK: u8 = 7;
    pub(crate) const COUNTERS: u8 = 8;
    /// The key of the object that the task decodes from now on.
    pub(crate) const USES: u8 = 11;
    /// The task's result.
    pub(crate) const DONE: u8 = 9;
    /// The message of the task's panic.
    pub(crate) const PANICKED: u8 = 10;
}

/// The most that one `READ` returns, and so the most that the node holds of a file for a worker.
pub(super) const READ_BYTES_MAX: u64 = 8 << 20;

#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) name: String,
    pub(super) table: TableRef,
    pub(super) memory_bytes: u64,
    /// Whether the task runs at a low priority.
    pub(super) is_background: bool,
}

/// The head of `READ` and `HEAD`.
#[derive(Serialize, Deserialize)]
pub(super) struct Read {
    pub(super) bucket: String,
    pub(super) key: String,
    /// The whole object if absent.
    pub(super) range: Option<Range<u64>>,
}

/// The head of their answers: the object, and the requested range as far as the object has it. The body is the start of that.
pub(super) type Found = Result<(ObjectFacts, Range<u64>), StoreError>;

/// What a task and its caller send each other.
pub struct Message {
    pub(super) head: Bytes,
    pub body: Bytes,
}

impl Message {
    pub fn head<H: DeserializeOwned>(&self) -> Result<H, Error> {
        decode(&self.head)
    }

    /// Returns the batch of [`super::Host::send_batch`], which shares the memory of the body.
    pub fn batch(&self) -> Result<RecordBatch, Error> {
        let mut body = Buffer::from(self.body.clone());
        let batch = StreamDecoder::new().decode(&mut body).map_err(broken)?;
        batch.ok_or_else(|| broken("a message has no batch"))
    }
}

/// Binary data inside a task or its output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Blob(pub Bytes);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = BASE64_STANDARD.decode(String::deserialize(deserializer)?);
        Ok(Self(bytes.map_err(serde::de::Error::custom)?.into()))
    }
}

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(broken)
}

pub(super) fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(broken)
}

pub(super) fn broken(cause: impl Display) -> Error {
    Error::Internal { what: format!("the exchange with a worker failed: {cause}") }
}
