use super::NAME;
use super::apply::{self, Stop, Tx};
use super::deleted_ranges::DeletedRanges;
use super::folders::WatchedFolders;
use super::query;
use crate::{ApplyContext, ApplyError, Overlay, StateMachine};
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::index::{self, Answer, ClusterTime, Command, Outcome, Query, RequestSource};
use lakeport_types::IndexGroupId;
use prost::Message;

const COMMAND_VERSION: u32 = 1;

/// One value serves the rows of one replica.
#[derive(Debug)]
pub struct IndexMachine {
    group: IndexGroupId,
    deleted: DeletedRanges,
    folders: WatchedFolders,
}

impl IndexMachine {
    /// The machine of this group: it takes only writes whose ids name it as their home.
    pub fn new(group: IndexGroupId) -> Self {
        Self { group, deleted: DeletedRanges::default(), folders: WatchedFolders::default() }
    }

    /// Encodes a command in the version that every node of the cluster understands.
    pub fn encode_command(command: index::command::Kind) -> Vec<u8> {
        Self::encode_timed(command, None)
    }

    /// As [`Self::encode_command`], with the cluster time.
    pub fn encode_timed(command: index::command::Kind, time: Option<ClusterTime>) -> Vec<u8> {
        Self::encode_sourced(command, time, None)
    }

    /// As [`Self::encode_timed`], with what events say of the request.
    pub fn encode_sourced(
        command: index::command::Kind,
        time: Option<ClusterTime>,
        source: Option<RequestSource>,
    ) -> Vec<u8> {
        Command { version: COMMAND_VERSION, kind: Some(command), time, source }.encode_to_vec()
    }

    /// Decodes what [`StateMachine::apply`] returned.
    pub fn decode_outcome(bytes: &[u8]) -> Result<index::outcome::Kind, ApplyError> {
        let outcome = Outcome::read(Bytes::copy_from_slice(bytes));
        let outcome = outcome.ok().and_then(|o| o.kind);
        outcome.ok_or_else(|| ApplyError::corrupt_message("index outcome"))
    }

    pub fn encode_query(query: index::query::Kind) -> Vec<u8> {
        Query { kind: Some(query) }.encode_to_vec()
    }

    /// Decodes what [`StateMachine::query`] returned. Bodies share the buffer.
    pub fn decode_answer(bytes: impl Into<Bytes>) -> Result<index::answer::Kind, ApplyError> {
        let answer = Answer::read(bytes.into()).ok().and_then(|a| a.kind);
        answer.ok_or_else(|| ApplyError::corrupt_message("index answer"))
    }

    fn apply_timed(
        &self,
        rows: &mut Overlay<'_>,
        ctx: ApplyContext,
        command: index::command::Kind,
        time: Option<ClusterTime>,
        source: Option<RequestSource>,
    ) -> Result<index::outcome::Kind, ApplyError> {
        let n_writes = rows.n_writes();
        let mut tx = Tx::begin(rows, &self.deleted, &self.folders, self.group, ctx, time)?;
        tx.source = source;
        match apply::run(&mut tx, command) {
            Ok(outcome) => match apply::housekeeping(&mut tx) {
                Ok(()) => {
                    tx.finish();
                    Ok(outcome)
                }
                Err(stop) => Err(unexpected(stop)),
            },
            Err(Stop::Failed(e)) => Err(e),
            Err(Stop::Refused(refused)) => {
                // A half-applied refusal would be acknowledged as "nothing was changed".
                assert_eq!(
                    n_writes,
                    rows.n_writes(),
                    "a refused command changed rows: {refused:?}"
                );
                Ok(index::outcome::Kind::Refused(refused))
            }
        }
    }
}

/// Housekeeping has nothing to refuse.
fn unexpected(stop: Stop) -> ApplyError {
    match stop {
        Stop::Failed(e) => e,
        Stop::Refused(_) => ApplyError::corrupt_message("housekeeping"),
    }
}

impl StateMachine for IndexMachine {
    fn apply(
        &self,
        rows: &mut Overlay<'_>,
        ctx: ApplyContext,
        command: &[u8],
    ) -> Result<Vec<u8>, ApplyError> {
        // Decoding from `Bytes` lets an inline body be a slice of one copy of the command.
        let command = Command::read(Bytes::copy_from_slice(command))
            .map_err(|_| ApplyError::corrupt_message("index command"))?;
        let kind = match (command.version, command.kind) {
            (COMMAND_VERSION, Some(kind)) => kind,
            (version, _) => {
                return Err(ApplyError::UnknownCommand { machine: NAME, version });
            }
        };
        let outcome = self.apply_timed(rows, ctx, kind, command.time, command.source)?;
        let outcome = Outcome { kind: Some(outcome) };
        Ok(outcome.encode_to_vec())
    }

    fn query(&self, rows: &dyn Rows, query: &[u8]) -> Result<Vec<u8>, ApplyError> {
        let query = Query::read(Bytes::copy_from_slice(query))
            .map_err(|_| ApplyError::corrupt_message("index query"))?;
        let kind = query.kind.ok_or(ApplyError::UnknownQuery { machine: NAME })?;
        query::run(rows, &self.deleted, &self.folders, self.group, kind)
    }

    fn name(&self) -> &'static str {
        NAME
    }
}
