import { admin, path } from "../api.js";
import { button } from "../dialog.js";
import { badge, bullets, card, empty, errorNotice, fill, go, h, heading, meter, muted, notice, row, stats, toast } from "../dom.js";
import { bytes, duration, localTime, plural, sum, time } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { may } from "../permissions.js";

const REFRESH_MS = 5000;
const TONES = { ok: "good", done: "good", running: "info", draining: "warn", suspect: "warn", down: "bad", failed: "bad" };
const JOBS = { heal: "Heal", debts: "Heal backlog", orphans: "Orphan search", move: "Rebalance", scrub: "Scrub", census: "Verify", restripe: "Restripe" };

const state = (name) => badge(name, TONES[name]);
/** Text in backticks is a command. */
const withCommands = (text) => (text[0].toUpperCase() + text.slice(1)).split("`").map((part, n) => (n % 2 ? h("code", null, part) : part));
const isPresent = (drive) => !["replaced", "removed"].includes(drive.state);

/** Of the drives that respond, with each file system counted once. */
export function capacity(drives) {
  const responding = drives.filter((drive) => drive.freeBytes != null && !drive.witness);
  const known = [...new Map(responding.map((drive) => [drive.fileSystem ?? drive.id, drive])).values()];
  return { free: sum(known, (drive) => drive.freeBytes), total: sum(known, (drive) => drive.capacityBytes) };
}

export function healthNotice({ cluster_ok: isOk, reasons, can_lose_drives: drives, can_lose_disks: disks, can_lose_nodes: nodes, zones }) {
  let [tone, word] = ["good", "Healthy."];
  if (!isOk) [tone, word] = ["bad", "Some data can't be read or written."];
  else if (reasons.length || drives == null) [tone, word] = ["warn", "Degraded."];
  else if (drives === 0) [tone, word] = ["warn", "No redundancy."];
  else if (disks === 0) [tone, word] = ["warn", "Healthy, but without disk redundancy."];
  let margin = `Can lose any ${plural(drives ?? 0, "drive")}${nodes ? `, or ${plural(nodes, "node")}` : ""}.`;
  if (disks != null && disks < drives) {
    margin = margin.slice(0, -1) + (disks ? `, but only ${plural(disks, "disk")}: drives share disks.` : ", but no disk: drives share a disk, so no disk failure is survived.");
  }
  if (!drives) margin = drives == null ? "How much can be lost is unknown." : "The next drive failure loses data.";
  return notice(tone, h("strong", null, word), isOk && ` ${margin}`, [...reasons, ...zoneLines(zones)].map((reason) => h("p", null, withCommands(reason))));
}

function noticesCard(notices) {
  return notices.length > 0 && card("Suggestions and notices", bullets(notices.map(withCommands)));
}

function zoneLines(zones) {
  if (!zones) return [];
  if (zones.can_lose_for_writes) return ["Or any one zone, with reads and writes continuing."];
  return [zones.can_lose_for_reads ? "The loss of a zone stops writes:" : "The loss of a zone is not tolerated:", ...zones.reasons];
}

function driveTile(drive) {
  const used = 1 - drive.freeBytes / drive.capacityBytes;
  return h(`li.${TONES[drive.state] ?? ""}`, { title: `${drive.path} (${drive.id})` },
    row(h("strong", null, drive.path.split("/").filter(Boolean).at(-1)), state(drive.state)),
    drive.freeBytes != null && [meter(`Used space of ${drive.path}`, used, used > 0.9 ? "bad" : ""), h("small", null, `${bytes(drive.freeBytes)} free`)],
    drive.reason && h("small", null, drive.reason));
}

function nodeCard(node, drives) {
  const own = drives.filter((drive) => drive.node === node.id).sort((a, b) => a.path.localeCompare(b.path, "en", { numeric: true }));
  const body = [h("small", null, node.doorAddress, node.startedAt && ` · started ${localTime(node.startedAt)}`), h("ul.drives", null, own.map(driveTile))];
  return card(`Node ${node.id}`, body, node.lost && badge("lost", "bad"), node.leavingSince && badge("draining", "warn"), state(node.state));
}

function status(info) {
  const [nodes, drives] = [info.nodes.filter((node) => node.state !== "removed"), info.drives.filter(isPresent)];
  const { free, total } = capacity(drives);
  const up = (items) => `${items.filter((item) => item.state === "ok").length} of ${items.length}`;
  const [data, parity] = (info.geometry ?? "").split("+").map(Number);
  return [
    healthNotice(info.health),
    stats([
      ["Nodes up", up(nodes)],
      ["Drives up", up(drives)],
      ["Erasure coding", info.geometry ?? "None", data > 0 && `${data} data and ${parity} parity shards`],
      ["Free space", bytes(free), `of ${bytes(total)} raw${data ? `; about ${bytes((free * data) / (data + parity))} usable` : ""}`],
    ]),
    h("div.nodes", null, nodes.map((node) => nodeCard(node, drives))),
  ];
}

function jobProgress(job) {
  if (job.state !== "running") {
    const left = [job.writesLost > 0 && badge(`${job.writesLost} lost`, "bad"), job.shardsLeft > 0 && badge(`${plural(job.shardsLeft, "shard")} not healed`, "warn")];
    return [left, " ", muted(job.message || `${plural(job.writes, "object")}, ${bytes(job.bytes)}`)];
  }
  return [meter(`Progress of job ${job.id}`, job.groupsDone / job.groupsTotal), job.etaS > 0 && h("small", null, `${duration(job.etaS * 1000)} left`)];
}

/** It loads by itself, since measuring takes a while in a large store. */
function spaceCard() {
  const content = h("div", null, muted("Measuring…"));
  const show = ({ holders, otherBytes, usedBytes, missingNodes }) => fill(content,
    missingNodes.length > 0 && notice("warn", `The drives of nodes ${missingNodes.join(", ")} are left out.`),
    grid("holders", [
      { title: "Held by", value: (held) => held.label },
      { title: "With parity", value: (held) => held.bytes, cell: (held) => bytes(held.bytes) },
      { title: "Of used space", value: (held) => held.bytes, cell: (held) => `${Math.round(100 * held.bytes / (usedBytes || 1))} %` },
    ], [...holders, { label: "Other", bytes: otherBytes }].filter((held) => held.bytes > 0)));
  admin("GET", "/space").then(show, (error) => fill(content, errorNotice(error)));
  return card("Used space when this page was opened", content);
}

export async function clusterPage() {
  const act = (url, done) => async () => {
    await admin("POST", url);
    toast(done);
    go();
  };
  const jobs = grid("jobs", [
    { title: "Job", value: (job) => JOBS[job.kind] ?? job.kind },
    { title: "Node", value: (job) => job.node },
    { title: "State", value: (job) => job.state, cell: (job) => state(job.state) },
    { title: "Started", value: (job) => job.startedMs, cell: (job) => time(job.startedMs) },
    { title: "Progress", cell: jobProgress },
    actionColumn((job) => job.state === "running" && ["heal", "census"].includes(job.kind)
      && button("Stop", act(path`/jobs/${job.id}/stop`, "Job stopped."), { subject: `job ${job.id}` })),
  ], [], { pageSize: 10, ifEmpty: empty("No jobs", "Heal, rebalance and scrub start by themselves when they are needed.") });
  const jobsCard = card("Jobs", jobs, button("Verify all data", act("/census", "Verification started.")), button("Heal now", act("/heal", "Heal started.")));
  const [live, notices] = [h("div.stack"), h("div")];
  let shownNotices;
  const load = async () => {
    const [info, list] = await Promise.all([admin("GET", "/info"), may("admin:Heal") ? admin("GET", "/jobs") : null]);
    fill(live, status(info), list?.silentNodes?.length > 0 && notice("warn", `The jobs of nodes ${list.silentNodes.join(", ")} are unknown.`));
    const texts = info.health.notices ?? [];
    // Redrawing would clear the selection of a command that is being copied.
    if (shownNotices !== texts.join()) fill(notices, noticesCard(texts));
    [shownNotices, notices.hidden] = [texts.join(), !texts.length];
    jobsCard.hidden = !list;
    if (!jobs.querySelector("tbody").contains(document.activeElement)) jobs.setRows((list?.jobs ?? []).toSorted((a, b) => b.startedMs - a.startedMs));
  };
  // An old state must not pass for the current one.
  const poll = () => setTimeout(() => live.isConnected && load().catch((error) => fill(live, errorNotice(error))).then(poll), REFRESH_MS);
  await load();
  poll();
  return [heading("Cluster", { subtitle: "Updates every five seconds." }), live, notices, may("admin:DataUsageInfo") && spaceCard(), jobsCard];
}
