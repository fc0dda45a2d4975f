//! `lakeport admin backup survey` and `restore`: they work on the drives of a stopped node.

mod drives;
mod import;
mod marker;
mod new_drives;
mod sweep;

pub(crate) use sweep::sweep_after_restore;

use crate::sealing::SealingKeys;
use drives::OpenNode;
use futures::future::LocalBoxFuture;
use import::Repeated;
use lakeport_backup::restore::{
    NewDrives, Plan, Replay, Report, Request, Restorer, StoppedNode, Survey,
};
use lakeport_backup::{Error, NewestAccess, Reader};
use lakeport_metadata::control::OfflineControl;
use marker::Marker;

/// Restores onto the drives of this machine.
pub struct LocalRestorer;

impl Restorer for LocalRestorer {
    fn survey<'a>(&'a self, node: &'a StoppedNode) -> LocalBoxFuture<'a, Result<Survey, Error>> {
        Box::pin(async move {
            let node = OpenNode::open(node).await?;
            let survey = survey_with_journal(&node).await;
            node.close().await;
            survey
        })
    }

    fn format<'a>(
        &'a self,
        request: &'a Request,
        node: Option<u64>,
    ) -> LocalBoxFuture<'a, Result<NewDrives, Error>> {
        Box::pin(new_drives::format(request, node))
    }

    fn restore(&self, request: Request) -> LocalBoxFuture<'_, Result<Report, Error>> {
        Box::pin(async move {
            let node = OpenNode::open(&request.node).await?;
            let report = restore(&node, &request).await;
            node.close().await;
            report
        })
    }
}

async fn survey_with_journal(node: &OpenNode) -> Result<Survey, Error> {
    let mut survey = node.survey().await?;
    survey.journal = Some(node.journal().await?);
    Ok(survey)
}

async fn restore(node: &OpenNode, request: &Request) -> Result<Report, Error> {
    let own = node.survey().await?;
    let mut surveys = if request.surveys.is_empty() {
        vec![survey_with_journal(node).await?]
    } else {
        request.surveys.clone()
    };
    let id = match &request.id {
        Some(id) => id.clone(),
        None => request.repository.latest(Some(own.cluster)).await?,
    };
    let mut reader = Reader::open(&request.repository, &id, &request.key).await?;
    let backup = reader.summary().clone();
    let replay = Replay::new(&backup, &surveys);
    let mut control = OfflineControl::default();
    let mut locks = replay.locks();
    // All of it is validated before anything is changed.
    let rows = import::validate(&mut reader, &mut control, &mut locks).await?;
    let keys = SealingKeys::decode(reader.sealing_keys().expose()).map_err(Error::failed)?;
    let revision = rows.counters.revision;
    let mut repeated = Repeated::default();
    if !request.replay {
        // This also changes the plan's ID, so that nodes which disagree on the option can't connect.
        surveys.iter_mut().for_each(|survey| survey.journal = None);
    }
    let mut plan = Plan::new(&backup, rows, surveys)?;
    let newest = NewestAccess::read(&request.repository, backup.cluster, &request.key).await?;
    if request.replay {
        plan.depend_on(&newest)?;
    }
    plan.raise_sequencer_epoch(&control.view().map_err(Error::failed)?, &newest)?;
    let me = find_own(&plan, &own)?;
    check(&plan, request, &own)?;
    let mut markers = node.layouts().filter_map(Marker::read);
    if markers.any(|marker| marker.plan == plan.id()) {
        let remedy = "start the node; to restore again, stop all nodes and survey them again";
        return Err(Error::refused("this node was already restored with these surveys", remedy));
    }
    for (key, value) in plan.rows.encode() {
        control.load(&key, &value).map_err(Error::failed)?;
    }
    let buckets = control.view().and_then(|view| view.n_user_buckets());
    plan.findings.buckets = buckets.map_err(Error::failed)?;
    if request.replay {
        repeated.locks = replay.locks();
    }
    let mut replayed = replay.run(&mut control, revision, newest, locks)?;
    if request.replay {
        repeated.control = control.into_changes();
    }
    if !plan.findings.missing_nodes.is_empty() || !plan.findings.missing_drives.is_empty() {
        let gap = "nodes or drives are missing, with the audit records on them";
        replayed.gaps.push(gap.to_owned());
    }
    if request.apply {
        import::replace_authority(&mut plan, &keys).map_err(Error::failed)?;
        let reader = Reader::open(&request.repository, &id, &request.key).await?;
        import::apply(node, reader, &plan, me, repeated, &keys).await.map_err(|error| {
            Error::Failed(format!("{error:#}; the node is not restored: run the command again with --overwrite-metadata"))
        })?;
    }
    Ok(Report { backup, plan: plan.id(), node: me, findings: plan.findings, replayed })
}

/// The ID of this node. Its drives must be as its survey says.
fn find_own(plan: &Plan, own: &Survey) -> Result<u64, Error> {
    let has_drive =
        |survey: &Survey| survey.drives.iter().any(|d| own.drives.iter().any(|o| o.id == d.id));
    match plan.nodes.iter().find(|(_, survey)| has_drive(survey)) {
        Some((id, survey)) if survey.drives == own.drives => Ok(*id),
        Some(_) => Err(Error::refused(
            "the drives of this node differ from its survey",
            "pass the same drives as to `survey`; if the node has run since, stop all nodes and survey them again",
        )),
        None => Err(Error::refused(
            "the survey of this node is not among the files",
            "pass the surveys of all nodes, including this one",
        )),
    }
}

fn check(plan: &Plan, request: &Request, own: &Survey) -> Result<(), Error> {
    let list = |nodes: &[u64]| nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let findings = &plan.findings;
    if !findings.missing_nodes.is_empty() && !request.allow_missing_nodes {
        return Err(Error::refused(
            format!("the backup has nodes without a survey: {}", list(&findings.missing_nodes)),
            "run `lakeport admin backup survey` on every node and pass all files with --survey; add \
             --allow-missing-nodes if these nodes are gone for good",
        ));
    }
    let holder = match (own.has_metadata, &findings.nodes_with_metadata[..]) {
        _ if request.overwrite_metadata => return Ok(()),
        (false, []) => return Ok(()),
        (true, _) => "this node still has metadata".to_owned(),
        (false, nodes) => format!("these nodes still have metadata: {}", list(nodes)),
    };
    Err(Error::refused(
        format!("{holder}, which may be newer than the backup"),
        "try to start the store, or `lakeport recover`, first; to discard that metadata, add --overwrite-metadata",
    ))
}
