// The maintenance of a table. A table of the catalog has its own jobs. A Delta table can also have it as an option of a share.

import { admin, catalog, path, unlessDenied } from "../api.js";
import { catalogPath, isDelta, isNamed } from "../catalog.js";
import { basisOf, ensureUnchanged } from "../changes.js";
import { ask, button, checkbox, confirm, form, input } from "../dialog.js";
import { badge, card, empty, go, h, link, muted, notice, toast } from "../dom.js";
import { bytes, plural, time } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { may, sharing } from "../permissions.js";
import { shareNames } from "./browser.js";
import { editOptions } from "./share-tables.js";
import { sharedNotice } from "./table-edits.js";

/** The title of each job, and what a run does. */
const JOBS = {
  icebergCompaction: ["Compaction", "Small files are rewritten into larger ones. The rows stay the same."],
  icebergSnapshotManagement: ["Snapshot expiry", "Old snapshots are removed for good, and can no longer be read."],
  icebergUnreferencedFileRemoval: ["Unreferenced file removal", "Files that no snapshot uses are deleted for good."],
};
const DELTA_JOBS = { icebergCompaction: ["Compaction", "Small files are rewritten into larger ones, and the log gets a checkpoint. The rows stay the same."] };
const SETTINGS = {
  interval: "Interval (minutes)",
  targetFileSizeMB: "Target file size (MB)",
  maxSnapshotAgeHours: "Keep snapshots for (hours)",
  minSnapshotsToKeep: "Keep at least (snapshots)",
  unreferencedDays: "Unreferenced for (days)",
  noncurrentDays: "Keep deleted files for (days)",
};

const settingsText = (settings) => Object.entries(settings).map(([name, value]) => `${SETTINGS[name] ?? name}: ${value}`);
const outcome = (state, isGood, ...details) => [badge(state.toLowerCase(), isGood ? "good" : /fail/i.test(state) ? "bad" : ""), " ", details];

const countsText = (run) => (run.snapshots === undefined
  ? [plural(run.files ?? 0, "file"), bytes(run.bytes ?? 0), run.deleteFiles && plural(run.deleteFiles, "delete file"), run.manifests && plural(run.manifests, "manifest")].filter(Boolean).join(", ")
  : `${plural(run.snapshots, "snapshot")} expired`);
const notes = ({ warningMessage, sinks = [] }) => [
  warningMessage && h("p", null, badge("warning", "warn"), " ", warningMessage),
  sinks.map(({ sink, keptUntilMs }) => h("small.below", null, `Keeps the position of ${sink}. Retention ends: `, time(keptUntilMs, ""))),
];

async function catalogMaintenance(table, uses, can) {
  const url = `/warehouses${catalogPath(table)}/maintenance`;
  const { configuration } = await catalog("GET", url);
  const jobs = await Promise.all(Object.entries(isDelta(table) ? DELTA_JOBS : JOBS).map(async ([name, [title, effect]]) => {
    const { status } = await catalog("GET", `${url}/${name}/status`);
    return { name, title, effect, isOn: configuration[name].status === "enabled", settings: configuration[name].settings[name], now: status[name], last: status[name].lastRun };
  }));
  const unchanged = ({ name }) => ensureUnchanged(basisOf(configuration[name], async () => (await catalog("GET", url)).configuration[name]));
  const deletes = ({ name }) => name !== "icebergCompaction";
  const shared = (job) => job.name === "icebergSnapshotManagement" && sharedNotice(shareNames(uses), "Recipients lose those versions too, unless the share retains them for a stream or a published version.");
  const configure = (job) => () => form(job.title, [
    checkbox("Run on a schedule", "enabled", { checked: job.isOn, hint: job.effect }),
    Object.entries(job.settings).map(([name, value]) => input(SETTINGS[name] ?? name, name, { type: "number", min: 0, required: true, value })),
  ], "Save", async (data) => {
    // The others keep following the warehouse.
    const changed = Object.keys(job.settings).map((name) => [name, Number(data.get(name))]).filter(([name, value]) => value !== job.settings[name]);
    const value = { ...((data.has("enabled") !== job.isOn || !changed.length) && { status: data.has("enabled") ? "enabled" : "disabled" }), settings: { [job.name]: Object.fromEntries(changed) } };
    const isStricter = !job.isOn || changed.some(([name, number]) => name !== "interval" && number < job.settings[name]);
    if (deletes(job) && data.has("enabled") && isStricter) {
      const settings = settingsText({ ...job.settings, ...Object.fromEntries(changed) });
      await ask("Delete data?", [notice("warn", `${job.effect} ${settings.join("; ")}.`), shared(job)], "Change and delete", { isDangerous: true });
    }
    await unchanged(job);
    await catalog("PATCH", `${url}/${job.name}`, { value });
    go();
  });
  const hasOwn = ({ name }) => Object.values(configuration[name].setBy).includes("table");
  const reset = (job) => async () => {
    const inherited = (await unlessDenied(catalog("GET", path`/warehouses/${table.warehouse}/maintenance`), null))?.configuration[job.name];
    const isOn = inherited?.status === "enabled";
    const result = !inherited ? "You may not see those." : isOn ? `It then runs on a schedule. ${job.effect} ${settingsText(inherited.settings[job.name]).join("; ")}.` : "It then has no schedule.";
    confirm(`Reset ${job.title.toLowerCase()}?`, `The table follows the settings of its warehouse again. ${result}`, "Reset", async () => {
      await unchanged(job);
      await catalog("DELETE", `${url}/${job.name}`);
      go();
    }, (isOn || !inherited) && shared(job));
  };
  const run = (job) => () => confirm(`Run ${job.title.toLowerCase()} now?`, `${job.effect} ${settingsText(job.settings).join("; ")}.`, "Run", async () => {
    await unchanged(job);
    const { status } = await catalog("POST", `${url}/${job.name}/run`, {});
    toast(`${job.title}: ${status[job.name].status.toLowerCase()}.`);
    go();
  }, shared(job));
  const lastRun = ({ last }) => (last
    ? outcome(last.status, last.status === "Successful", time(last.endedMs, ""), h("br"), muted(last.failureMessage ?? countsText(last)))
    : muted("Never"));
  return card(null, grid("maintenance jobs", [
    { title: "Job", cell: (job) => [job.title, settingsText(job.settings).map((text) => h("small.below", null, text))] },
    { title: "Schedule", cell: (job) => (job.isOn ? badge("on", "good") : badge("off")) },
    { title: "Last run", cell: (job) => [lastRun(job), notes(job.now)] },
    actionColumn((job) => can("s3tables:PutTableMaintenanceConfiguration") && [
      hasOwn(job) && button("Reset", reset(job), { subject: job.title }),
      button("Configure", configure(job), { subject: job.title }),
      button("Run now", run(job), { subject: job.title }),
    ]),
  ], jobs));
}

async function shareMaintenance(table, uses) {
  const target = `ALIAS/${table.bucket}/${table.location}`;
  const command = h("code", null, `lakeport table optimize ${/^[\w./-]+$/.test(target) ? target : `'${target.replaceAll("'", "'\\''")}'`}`);
  if (!uses.length) return card(null, empty("Not scheduled", ["Register the table to compact and checkpoint it on a schedule. To compact it once, run ", command, "."]));
  const rows = await Promise.all(uses.map(async (use) => {
    const { tables } = await admin("GET", path`/shares/${use.share}/maintenance`);
    return { ...use, last: tables.find(({ schema, name }) => schema === use.schema && name === use.table.name) };
  }));
  const lastRun = ({ last }) => (last
    ? outcome(last.state, last.state === "succeeded", time(last.endedAt, ""), h("br"), muted(last.message ?? `${plural(last.removedFiles ?? 0, "file")} compacted`))
    : muted("Never"));
  return card(null, grid("maintenance schedules", [
    { title: "Share", cell: (use) => link(use.share, ["shares", use.share]) },
    { title: "Compaction and checkpoints", cell: ({ table: { options } }) => (options?.maintenance ? badge(`every ${options.maintenance}`, "good") : badge("off")) },
    { title: "Last run", cell: lastRun },
    actionColumn((use) => may(sharing("UpdateShare")) && button("Configure", () => editOptions(use.details, use.schema, use.table, { showsMore: true }), { subject: use.share })),
  ], rows));
}

/** `can` tells the user's permissions on the table. */
export function maintenance(table, uses, can) {
  if (!isNamed(table)) return shareMaintenance(table, uses);
  const scheduled = uses.filter((use) => use.table.options?.maintenance);
  return Promise.all([catalogMaintenance(table, uses, can), scheduled.length > 0 && shareMaintenance(table, scheduled)]);
}
