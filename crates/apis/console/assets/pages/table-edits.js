// Corrects and drops a table. Each request names the version that the page shows, and fails if the table has changed since.

import { ApiError, json } from "../api.js";
import { forgetInventory, formatOf, isDelta, isNamed } from "../catalog.js";
import { ask, checkbox, fields, form, input, select, show, suggesting, textarea } from "../dialog.js";
import { fill, go, h, notice, route, toast } from "../dom.js";
import { localTime } from "../format.js";
import { may, sharing } from "../permissions.js";
import { inClicks } from "../remedies.js";
import { typeName } from "../rows.js";
import { shareNames } from "./browser.js";
import { undropNotice } from "./dropped.js";

export const TYPES = ["string", "long", "int", "double", "decimal(18,2)", "boolean", "date", "timestamp", "timestamptz"];
const LABELS = new Map([["type", "New type"], ["overwrite", "Replace all rows"], ["append", "Append rows"]]);

/** Runs `lakeport table COMMAND` on the server. `shown` is `{ table, version, columns, description, uses }`. */
async function run(command, { table, version }, options) {
  const place = isNamed(table) ? [table.warehouse, table.namespace, table.table] : [table.bucket, table.location];
  // A registered Delta table without a log has no version.
  const all = [["command", command], [isNamed(table) ? "table" : "location", place.filter(Boolean).join("/")], ...(version ? [["if-version", version]] : []), ...options];
  const { error, ...result } = await json("POST", `/import?${new URLSearchParams(all)}`);
  if (!error) return result;
  const worded = (text) => inClicks(text, error.diagnostics, { labels: LABELS }).replace("“Replace all rows”", "“Append a file” and its action $&");
  throw new ApiError(worded(error.message), { remedy: error.code === "Changed" ? "reload the page to see the table as it is now" : worded(error.remedy ?? "") });
}

export const sharedNotice = (shares, text) => (may(sharing("ListShares"))
  ? shares.length > 0 && notice("warn", `This table is shared in ${shares.join(", ")}. ${text}`)
  : notice("warn", `You may not list shares, so this table may be shared. ${text}`));
export const warningNotices = ({ warnings, diagnostics }) => warnings.map((text) => notice("warn", inClicks(text, diagnostics)));
export const consequenceNotices = ({ consequences = [], diagnostics }) => warningNotices({ warnings: consequences, diagnostics });

/** Opens a page, after the user has read the warnings of `result`. */
export function finish(text, result, address) {
  toast(text);
  if (!result.warnings.length) return go(address);
  show("Check the shares of this table", warningNotices(result)).addEventListener("close", () => go(address));
}

/** Checks a change of rows, and asks before it is made. */
async function changeRows(shown, options, title, verb) {
  const plan = await run("update", shown, [...options, ["dry-run", "on"]]);
  if (!plan.changes.length) throw new ApiError("the column already has this type", { remedy: "choose another type" });
  await ask(title, [plan.changes.map((text) => h("p", null, text)),
    sharedNotice(plan.shares, "Recipients get the change as a new version, and the rules of each share are kept."), consequenceNotices(plan), warningNotices(plan)], verb);
  const done = await run("update", shown, [...options, ["yes", "on"]]);
  finish(`Updated ${shown.table.name}.`, { ...done, warnings: done.warnings.filter((text) => !plan.warnings.includes(text)) });
}

export const undoImport = (shown) => changeRows(shown, [["undo-import", "on"]], `Undo the last import into ${shown.table.name}?`, "Undo import");

export function changeType(shown) {
  const simple = shown.columns.filter(({ type }) => typeof type === "string");
  form("Change a column's type", [
    h("p.muted", null, "All rows are converted and saved as a new version. If the new type can't hold a value exactly, nothing changes."),
    fields(select("Column", "column", simple.map(({ name, type }) => [name, `${name} (${typeName(type)})`]), { required: true }),
      suggesting("New type", "type", TYPES, { required: true })),
  ], "Check values", (data) => changeRows(shown, [["type", `${data.get("column")}=${data.get("type")}`]], "All values fit. Change the type?", "Change type"));
}

export function editDescriptions(shown) {
  const own = textarea("Table", "table", { value: shown.description, rows: 3 });
  own.querySelector("textarea").className = "";
  const dialog = form("Edit descriptions", [
    shown.uses.length > 0 && h("p.muted", null, `Recipients of ${shareNames(shown.uses).join(", ")} may see them.`), own,
    h("fieldset", null, h("legend", null, "Columns"),
      fields(shown.columns.map((column, n) => input(column.name, `column-${n}`, { value: column.doc ?? column.metadata?.comment })))),
  ], "Save", async (data) => {
    // Only what was edited is sent: a field drops the line breaks of the text that it was given.
    const edited = (name, option, prefix = "") => (data.get(name) === before.get(name) ? [] : [[option, prefix + data.get(name)]]);
    const options = [...edited("table", "description"), ...shown.columns.flatMap(({ name }, n) => edited(`column-${n}`, "column-description", `${name}=`))];
    if (options.length) finish("Descriptions saved.", await run("update", shown, options));
  }, { isWide: true });
  const before = new FormData(dialog.querySelector("form"));
}

export async function dropTable(shown) {
  const { table } = shown;
  const [purge, dryRun] = [["purge", "on"], ["dry-run", "on"]];
  const isEntryOfFolder = isNamed(table) && isDelta(table);
  // A Delta table's name can be removed even if its files can't be.
  const withoutFiles = async (error) => (isEntryOfFolder ? { ...await run("remove", shown, [dryRun]), purgeRefusal: error.message } : Promise.reject(error));
  const [plan, undrop, undropFiles] = await Promise.all([
    run("remove", shown, [purge, dryRun]).catch(withoutFiles),
    undropNotice(table.warehouse ?? table.bucket),
    isEntryOfFolder && table.bucket !== table.warehouse && undropNotice(table.bucket),
  ]);
  const recovery = h("div.stack.tight", null, undrop);
  const onchange = ({ target }) => undropFiles && fill(recovery, undrop, target.checked && [h("strong", null, `Its files, in the bucket ${table.bucket}`), undropFiles]);
  form(`Drop the ${formatOf(table)} table ${table.name}?`, [
    h("p", null, isNamed(table) ? "It is removed from the catalog, and grants on it end." : "Its log and the data files of all its versions are deleted."),
    recovery,
    consequenceNotices(plan), warningNotices(plan),
    plan.purgeRefusal ? h("p.muted", null, `Its files stay, because they can't be deleted: ${plan.purgeRefusal}`)
      : isNamed(table) && checkbox("Also delete its files", "purge", { onchange, hint: isDelta(table) ? "Otherwise they stay as a Delta table without a name." : "Otherwise they stay in the warehouse and take space." }),
  ], "Drop table", async (data) => {
    const { filesKept, otherObjectsKept, undropUntil } = await run("remove", shown, [["yes", "on"], ...(!isNamed(table) || data.has("purge") ? [purge] : [])]).finally(forgetInventory);
    toast(`Dropped ${table.name}.${undropUntil ? ` It can be restored until ${localTime(undropUntil)}.` : ""}${filesKept ? ` Its files stay: ${filesKept}.` : otherObjectsKept ? " Other objects in its folder are kept." : ""}`);
    go(route(["tables"]));
  }, { isDangerous: true });
}
