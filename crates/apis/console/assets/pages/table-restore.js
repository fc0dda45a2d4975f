// Restores a table or objects as of a time, also if they were deleted with their bucket. The dry run is always shown first.

import { ApiError, admin, path, unlessDenied } from "../api.js";
import { forgetInventory } from "../catalog.js";
import { Cancelled, ask, button, checkbox, fields, form, input, select, show, suggesting } from "../dialog.js";
import { bullets, facts, fill, go, h, link, notice } from "../dom.js";
import { bytes, plural } from "../format.js";
import { may } from "../permissions.js";
import { groupedEffects } from "../summary.js";

const POLL_MS = 400;
const REPLACE = "Replace what has taken its place";
const WIDEN = "Let shares widen";

const worded = (text = "") => text.replaceAll("pass --overwrite", `select “${REPLACE}”`).replaceAll(" with --from", " under “Source”")
  .replaceAll("pass --widen-shares", may("admin:DeltaSharingUpdateShare") ? `select “${WIDEN}”` : "ask an administrator of shares")
  .replaceAll(" with --to", " on the command line").replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, (utc) => localTime(new Date(utc)).replace("T", " "));

/** The value of a `datetime-local` field. */
const localTime = (date) => new Date(date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

/** Runs a restore to its end. Closing the dialog ends only a dry run. */
async function run(spec, progress) {
  let job = await admin("POST", "/restores", spec).catch((error) => Promise.reject(Object.assign(error, { message: worded(error.message), remedy: worded(error.remedy) })));
  try {
    while (job.state === "running") {
      const files = plural(job.report.restored + job.report.unchanged, "file");
      fill(progress, spec.dryRun ? `Checked ${files}…` : `Restored ${files}… It goes on if you close this.`);
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      if (spec.dryRun && !progress.isConnected) {
        await admin("DELETE", path`/restores/${job.id}`);
        throw new Cancelled();
      }
      job = await admin("GET", path`/restores/${job.id}`);
    }
  } finally {
    fill(progress);
  }
  return job;
}

/** The first failure is usually the cause of the others. */
function problem({ state, error, report: { failures: [first], failed } }) {
  const more = failed > 1 ? ` (and ${plural(failed - 1, "more failure")})` : "";
  return worded(error ?? (first ? `Can't restore ${first.name}${more}: ${first.error}` : `The restore was ${state}`));
}

const outcome = ({ at, dryRun, report }) => [
  facts([
    ["As of", worded(at)],
    [dryRun ? "Files to copy" : "Files copied", `${plural(report.restored, "file")}, ${bytes(report.bytes)}`],
    ["Overwritten", report.replaced > 0 && plural(report.replaced, "file")],
    ["Already there", plural(report.unchanged, "file")],
  ]),
  bullets(report.notes.map(worded)),
];

const sources = () => Promise.all(["/replication", "/recovery-windows"].map((url) => unlessDenied(admin("GET", url), {})));

/** Opens a form with the fields of every restore after `content`. `pathOf(data)` gives the spec's `path` and `table`, and `loss(plan)` a warning. */
function restoreForm(title, verb, content, replicas, { pathOf, loss, replaces }) {
  const progress = h("p.muted", { role: "status" });
  form(title, [
    content,
    fields(
      input("As of", "at", { type: "datetime-local", step: 1, required: true, hint: "In your time zone." }),
      select("Source", "from", [["", "This store"], ...replicas.map(({ name }) => [name, `Replica ${name}`])], { hint: "This store needs a recovery window on the bucket." })),
    checkbox(REPLACE, "overwrite", { hint: replaces }),
    may("admin:DeltaSharingUpdateShare") && checkbox(WIDEN, "widen", { hint: "Recipients also get rows that were deleted before they had access to them." }),
  ], "Show changes", async (data) => {
    const spec = { ...pathOf(data), at: new Date(data.get("at")).toISOString(), from: data.get("from") || undefined, overwrite: data.has("overwrite"), widenShares: data.has("widen") };
    const name = spec.table || spec.path;
    const plan = await run({ ...spec, dryRun: true }, progress);
    if (plan.state !== "done") throw new ApiError(problem(plan), {});
    await ask(`Restore ${name}?`, [h("p", null, "Nothing has changed yet. This is what the restore does:"), outcome(plan), loss(plan)], verb);
    const done = await run(spec, progress).finally(forgetInventory);
    const isDone = done.state === "done";
    show(isDone ? `Restored ${name}` : "The restore is incomplete", [!isDone && notice("bad", problem(done)), outcome(done)]).addEventListener("close", () => go());
  }, { isWide: true, footer: progress });
}

async function restoreTable(table) {
  const [{ replicas = [] }, { windows = [] }] = await sources();
  restoreForm("Restore a table", "Restore table", [
    h("p.muted", null, "A table gets back the rows and columns that it had at a time, also if its files or its bucket were deleted. You see the changes before they are made."),
    !table.name && notice("", "To undo a drop without losing any rows, open ", link("Dropped tables", ["tables", "dropped"]), "."),
    fields(
      suggesting("Warehouse or bucket", "path", [...new Set(windows.map(({ bucket }) => bucket))], { value: table.warehouse ?? table.bucket, required: true }),
      input("Table", "table", { value: table.table ? `${table.namespace}/${table.table}` : table.location, hint: "Its name at that time: NAMESPACE/TABLE, or a Delta table's folder." })),
  ], replicas, {
    pathOf: (data) => ({ path: data.get("path").trim(), table: data.get("table") }),
    loss: (plan) => notice("warn", `The restored table lacks every row that was written after ${worded(plan.at)}.`),
    replaces: "Another table of that name is set aside, and files that were written again are overwritten.",
  });
}

async function restoreObjects(start) {
  const [{ replicas = [] }, { windows = [] }] = await sources();
  restoreForm("Restore objects", "Restore objects", [
    h("p.muted", null, "Deleted and overwritten objects get back the contents that they had at a time, also if their bucket was deleted. Newer objects of other names stay."),
    suggesting("Path", "path", [...new Set(windows.map(({ bucket }) => bucket))], { value: start, required: true, hint: "BUCKET, BUCKET/FOLDER/ with a final slash, or BUCKET/KEY." }),
  ], replicas, {
    pathOf: (data) => ({ path: data.get("path") }),
    loss: ({ report }) => report.items.length > 0 && bullets(groupedEffects(report.items.map(({ name, action }) => `${name}: ${action}`))),
    replaces: "Also overwrites newer objects that the bucket would not keep.",
  });
}

/** `table` may be only a `{ bucket }`. */
export const restoreButton = (text, table) => may("admin:Restore") && button(text, () => restoreTable(table));

export const restoreObjectsButton = (start) => may("admin:Restore") && button("Restore objects", () => restoreObjects(start));
