//! Exchanges the authority of the cluster for a new one, while connections are open.

use super::keyring::{FORMER, Member, NEXT, TRUSTED_AUTHORITIES, name_of};
use super::links::Links;
use super::{AUTHORITY, authority_name};
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_admin::{AdminError, AuthorityRotation};
use lakeport_env::Backoff;
use lakeport_metadata::control::{ControlView, basis_absent, basis_revision};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_proto::control::{
    Basis, NodeState, PutSealedSecret, Sealed, command::Kind as Command, outcome::Kind as Outcome,
};
use lakeport_rpc::Authority;
use lakeport_types::{ErrorClass, NodeId};
use std::sync::Arc;
use std::time::Duration;

/// How long all nodes together may take for one step: each looks every second.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(300);

/// Exchanges authorities on behalf of an operator.
pub(crate) struct Rotation {
    pub(crate) links: Arc<Links>,
    pub(crate) member: Member,
    pub(crate) metadata: Arc<dyn MetadataClient>,
}

/// A sealed key as control state has it.
#[derive(Clone)]
struct Row {
    key: Bytes,
    sealed_by: String,
    revision: u64,
}

#[async_trait]
impl AuthorityRotation for Rotation {
    /// Goes on where an earlier attempt was cut off.
    async fn rotate(&self) -> Result<String, AdminError> {
        let authority = self.row(AUTHORITY).await?.ok_or_else(|| {
            refuse("NoAuthority", "a single-node store has no certificate authority")
        })?;
        let next = self.row(NEXT).await?;
        let former = self.row(FORMER).await?;
        let is_same = |row: &Option<Row>| row.as_ref().is_none_or(|row| row.key == authority.key);
        if is_same(&next) && is_same(&former) {
            self.put(NEXT, self.new_key(&authority)?, next.as_ref()).await?;
        }
        if !is_same(&next) || is_same(&former) {
            self.exchange().await?;
        }
        self.forget_former().await
    }
}

impl Rotation {
    /// Lets the next authority certify, once every node trusts it.
    async fn exchange(&self) -> Result<(), AdminError> {
        let authority = self.must(AUTHORITY).await?;
        let next = self.must(NEXT).await?;
        let name = name_of(&next.key);
        self.all_nodes(&|names| names.contains(&name)).await?;
        let former = self.row(FORMER).await?;
        self.put(FORMER, authority.clone(), former.as_ref()).await?;
        self.put(AUTHORITY, next, Some(&authority)).await
    }

    /// Ends the trust in the one before, once every node shows a certificate of the new one.
    async fn forget_former(&self) -> Result<String, AdminError> {
        let authority = self.must(AUTHORITY).await?;
        let name = name_of(&authority.key);
        self.all_nodes(&|names| names.first() == Some(&name)).await?;
        let former = self.row(FORMER).await?;
        self.put(FORMER, authority, former.as_ref()).await?;
        tracing::info!(authority = name, "rotated the cluster's certificate authority");
        Ok(name)
    }

    fn new_key(&self, like: &Row) -> Result<Row, AdminError> {
        let made = Authority::new(&authority_name(self.member.cluster));
        let made = made.map_err(|e| refuse("NoAuthority", &e.to_string()))?;
        let key = self.member.sealer.sealed(AUTHORITY, made.key().expose());
        Ok(Row { key: key.ciphertext, sealed_by: key.key_id, ..like.clone() })
    }

    async fn must(&self, name: &str) -> Result<Row, AdminError> {
        let row = self.row(name).await?;
        row.ok_or_else(|| refuse("Conflict", "the certificate authority was changed concurrently"))
    }

    async fn row(&self, name: &str) -> Result<Option<Row>, AdminError> {
        let view: ControlView = self.metadata.control(Freshness::Linearizable).await?;
        let secret = view.sealed_secret(name)?;
        Ok(secret.map(|secret| Row {
            key: secret.sealed_secret,
            sealed_by: secret.sealed_by,
            revision: secret.revision,
        }))
    }

    async fn put(&self, name: &str, row: Row, there: Option<&Row>) -> Result<(), AdminError> {
        if there.is_some_and(|there| there.key == row.key) {
            return Ok(());
        }
        let based_on: Option<Basis> = match there {
            Some(there) => basis_revision(there.revision),
            None => basis_absent(),
        };
        let put = Command::PutSealedSecret(PutSealedSecret {
            name: name.to_owned(),
            secret: Some(Sealed { key_id: row.sealed_by, ciphertext: row.key }),
            based_on,
        });
        match self.metadata.propose_control(put).await? {
            Outcome::Refused(why) => Err(refuse("Conflict", &why.detail)),
            _ => Ok(()),
        }
    }

    /// Waits until every node of the cluster says so of whom it trusts. One that is down would not know
    /// the new authority when it returns, so nothing goes on without it.
    async fn all_nodes(
        &self,
        is_ready: &(dyn Fn(&[String]) -> bool + Send + Sync),
    ) -> Result<(), AdminError> {
        let mut retries = Backoff::constant(PAUSE).within(STEP_TIMEOUT).start();
        loop {
            let mut waits_for = None;
            for node in self.nodes().await? {
                let names = self.names_of(node).await;
                if !names.is_some_and(|names| is_ready(&names)) {
                    waits_for = Some(node);
                }
            }
            match waits_for {
                None => return Ok(()),
                Some(node) if !retries.wait().await => {
                    let what = format!(
                        "node {node} has not picked up the new certificate authority: it is down or behind"
                    );
                    return Err(refuse("NodeUnreachable", &what).with_remedy(
                        "start or remove the node, then run the command again to resume the rotation",
                    ));
                }
                Some(_) => {}
            }
        }
    }

    async fn nodes(&self) -> Result<Vec<NodeId>, AdminError> {
        let view = self.metadata.control(Freshness::Linearizable).await?;
        let map = view.map()?;
        let nodes = map.iter().flat_map(|map| map.nodes.values());
        let there = nodes.filter(|node| node.state != NodeState::NodeRemoved && !node.lost);
        Ok(there.map(|node| node.id).collect())
    }

    async fn names_of(&self, node: NodeId) -> Option<Vec<String>> {
        if node == self.member.node {
            return Some(self.links.keyring.load().names());
        }
        TRUSTED_AUTHORITIES.call(&self.links.peers, node, &(), ASK_TIMEOUT).await.ok()
    }
}

fn refuse(code: &str, message: &str) -> AdminError {
    AdminError::new(ErrorClass::PreconditionFailed, code, message)
}
