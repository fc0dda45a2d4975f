// Replication and backups. Restores of backups, off-site backups, switchovers and forced promotions stay on the command line.

import { CONFIRMED, admin, path } from "../api.js";
import { basisOf, change } from "../changes.js";
import { button, checkbox, confirm, fields, form, input, show } from "../dialog.js";
import { badge, card, empty, facts, go, h, heading, later, muted, notice, tabs, toast } from "../dom.js";
import { bytes, count, duration, plural, time, words } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { may } from "../permissions.js";
import { backupBasis, setUpBackups } from "./backup-setup.js";

const TONES = { current: "good", sending: "good", comparing: "info", paused: "warn", failing: "bad", diverged: "bad", drill: "warn" };
const act = (...request) => admin(...request).then(() => go());

/** `shown` is absent for a new one. */
async function changeReplica(method, name, shown, body) {
  const settings = ({ revision, endpoint, location, buckets, state } = {}) => ({ revision, endpoint, location, buckets, paused: state === "paused" });
  const reread = async () => settings((await admin("GET", "/replication")).replicas?.find((one) => one.name === name));
  await change(method, path`/replication/replicas/${name}`, body, basisOf(settings(shown), reread));
  go();
}

function addStandby() {
  form("Add standby", [
    muted("It must be an empty Lakeport store, and becomes read-only. Its access key is used once."),
    fields(input("Name", "name", { required: true }), input("Endpoint", "endpoint", { required: true, type: "url" })),
    fields(input("Access key", "accessKey", { required: true }), input("Secret key", "secretKey", { required: true, type: "password", autocomplete: "new-password" })),
    fields(input("Buckets", "buckets", { placeholder: "All", hint: "Separated by commas." }), input("Bytes per second", "bandwidth", { placeholder: "Unlimited", hint: "Such as 200MB." })),
    checkbox("Allow HTTP", "allowHttp", { hint: "Unencrypted objects then cross the network as they are." }),
  ], "Add", (data) => {
    const { name, buckets, bandwidth, ...address } = Object.fromEntries(data);
    return changeReplica("PUT", name, undefined, { address: { ...address, allowHttp: data.has("allowHttp") }, buckets: words(buckets), bandwidth: bandwidth || undefined });
  });
}

async function replication() {
  const { role, standby, replicas = [], retainedBytes } = await admin("GET", "/replication");
  const promote = () => confirm("Promote this standby?", "It becomes writable, and no longer follows its primary. That is refused while the primary still sends to it.", "Promote", async () => {
    const { warnings = [] } = await admin("POST", "/replication/promote", {});
    if (warnings.length) show("Promoted", warnings.map((text) => notice("warn", text)));
    go();
  });
  const site = card("This site", [standby?.error && notice("bad", standby.error), facts([
    ["Role", badge(role, role === "primary" ? "good" : "warn")],
    ["Deleted data kept for replicas", replicas.length > 0 && bytes(retainedBytes)],
    ["Data as of", standby && time(standby.dataAsOf, "–")],
    ["Last contact", standby && time(standby.heardAt)],
    ["Serves recipients", standby && (standby.servesRecipients ? "Yes" : "No")],
  ])], role === "standby" && may("admin:Replication") && button("Promote", promote));
  const buttons = (replica, { name, state } = replica) => may("admin:Replication") && [
    button(state === "paused" ? "Resume" : "Pause", () => changeReplica("PATCH", name, replica, { paused: state !== "paused" }), { subject: name }),
    button("Remove", () => confirm(`Remove ${name}?`, "It keeps its data, and gets no more changes or revocations. A standby stays read-only until you click Promote in its own console. Deleted data that this site keeps only for it is released.", "Remove",
      () => changeReplica("DELETE", name, replica)), { style: "danger", subject: name }),
  ];
  const add = (style) => may("admin:Replication") && button("Add standby", addStandby, { style });
  return [site, role === "primary" && card("Replicas", grid("replicas", [
    { title: "Name", cell: (one) => [one.name, h("small.below", null, `${one.endpoint} ${one.location ?? ""}`)] },
    { title: "State", cell: (one) => [badge(one.state, TONES[one.state]), h("small.below", null, one.error)] },
    { title: "Buckets", cell: (one) => one.buckets?.join(", ") || "All" },
    { title: "Lag", isNumber: true, cell: (one) => duration(one.lagSeconds * 1000) },
    { title: "Pending changes", isNumber: true, cell: (one) => count(one.pendingChanges) },
    actionColumn(buttons),
  ], replicas, { ifEmpty: empty("No replicas", "With a standby at a second site, tables, shares and tokens survive the loss of this one.", add()) }), add("primary"))];
}

async function backups() {
  const { config, nextAt, running, lastSuccess, lastFailure, pendingRestore, coverage, revision } = await admin("GET", "/backup");
  const basis = backupBasis({ config, revision });
  if (!config) {
    return card(null, empty("Backups are off", "A backup has the metadata: buckets, object records, tables, shares and users.", button("Set up backups", () => setUpBackups(null, basis), { style: "primary" })));
  }
  const earlierKey = ([keyId, some]) => notice("", h("div.row.toolbar", null,
    `The earlier key ${keyId} is still needed for ${plural(some.length, "backup")}. Keep its file until you delete them.`,
    button("Delete backups", () => confirm(`Delete the backups of key ${keyId}?`, `This deletes ${plural(some.length, "backup")} for good. First check that you have the file of the current key ${config.keyId}.`,
      "Delete", () => act("DELETE", path`/backup/keys/${keyId}`, undefined, CONFIRMED)), { style: "danger", subject: `of key ${keyId}` })));
  const list = (all) => [[...Map.groupBy(all.filter(({ keyId }) => keyId && keyId !== config.keyId), ({ keyId }) => keyId)].map(earlierKey), grid("backups", [
    { title: "Created", value: (one) => one.createdAt, cell: (one) => time(one.createdAt, "–") },
    { title: "ID", value: (one) => one.id, cell: (one) => [h("code", null, one.id), one.error && notice("bad", one.error)] },
    { title: "Key ID", value: (one) => one.keyId, cell: (one) => one.keyId && [h("code", null, one.keyId), one.keyId !== config.keyId && [" ", badge("earlier key", "warn")]] },
    { title: "Objects", isNumber: true, cell: (one) => count(one.objects) },
    { title: "Size", isNumber: true, cell: (one) => bytes(one.bytes) },
  ], all, { ifEmpty: muted("None is complete yet.") })];
  return [
    lastFailure && !(lastSuccess?.startedAt > lastFailure.startedAt) && notice("bad", `The last backup failed: ${lastFailure.error}`),
    pendingRestore && notice("warn", "This store was restored, and reclaims no space until you run lakeport admin backup confirm."),
    coverage?.warnings?.map((text) => notice("warn", text)),
    card("Schedule", facts([["Location", config.location], ["Endpoint", config.endpoint], ["Region", config.region], ["Key ID", h("code", null, config.keyId)], ["Contents", coverage?.contents], ["Every", config.every], ["Kept", config.keep],
      ["Next", time(nextAt, "Not scheduled")], ["Running since", running && time(running.startedAt)]]),
    button("Edit", () => setUpBackups(config, basis)),
    button("Turn off", () => confirm("Turn off backups?", "Existing ones stay.", "Turn off", () => change("DELETE", "/backup", undefined, basis).then(() => go())), { style: "danger" }),
    button("Back up now", () => act("POST", "/backups").then(() => toast("Backup started.")), { style: "primary" })),
    card("Backups", later(async () => list((await admin("GET", "/backups")).backups))),
  ];
}

export const protectionPage = (_, query) =>
  [heading("Data protection", { buttons: button("Refresh", () => go()) }), tabs({ Replication: may("admin:ServerInfo") && replication, Backups: may("admin:Backup") && backups }, ["protection"], query)];
