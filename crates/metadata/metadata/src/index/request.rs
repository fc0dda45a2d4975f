//! Carries what events say of a request from the listener to the commands that it causes.

use lakeport_proto::index::command::Kind;
use lakeport_proto::index::{RangeCommand, RequestSource, range_command};
use lakeport_types::{NodeId, RequestId};
use std::net::IpAddr;

/// As in the audit log. Every write carries it through the Raft log.
const USER_AGENT_BYTES_MAX: usize = 256;

tokio::task_local! {
    static CALLER: Option<Caller>;
}

/// A client's request.
pub struct Caller(RequestSource);

impl Caller {
    pub fn new(id: RequestId, address: IpAddr, user_agent: &[u8]) -> Self {
        let user_agent = &user_agent[..user_agent.len().min(USER_AGENT_BYTES_MAX)];
        Self(RequestSource {
            id: id.0,
            address: address.to_canonical().to_string(),
            user_agent: String::from_utf8_lossy(user_agent).into_owned(),
            node: 0,
        })
    }
}

/// Runs `work`, whose events name this caller.
pub fn on_behalf_of<F: Future>(caller: Option<Caller>, work: F) -> impl Future<Output = F::Output> {
    CALLER.scope(caller, work)
}

/// The source of a command that this task proposes; `None` if it can't be an event.
pub fn source_of(command: &Kind, node: NodeId) -> Option<RequestSource> {
    let can_be_event = matches!(
        command,
        Kind::CommitVersion(_)
            | Kind::CopyVersion(_)
            | Kind::CompleteUpload(_)
            | Kind::DeleteObject(_)
            | Kind::SetTags(_)
            | Kind::SetObjectLock(_)
            | Kind::Range(RangeCommand { kind: Some(range_command::Kind::Commit(_)) })
    );
    can_be_event.then(|| {
        let caller = CALLER.try_with(|caller| caller.as_ref().map(|caller| caller.0.clone()));
        RequestSource { node: node.0, ..caller.ok().flatten().unwrap_or_default() }
    })
}
