// The dialogs that put tables into a share, and set their history and filters.

import { ApiError, admin, path } from "../api.js";
import { formatOf, isDelta, keyOf, noTables, placeOf, sourceOf, watchInventory } from "../catalog.js";
import { change, changedEntries, changedFields, merged, shareBasis } from "../changes.js";
import { retentionNotice } from "../consequences.js";
import { ask, button, checkbox, fields, form, input, select, textarea } from "../dialog.js";
import { fill, go, h, muted, notice, route, toast } from "../dom.js";
import { plural } from "../format.js";
import { grid } from "../grid.js";
import { may, mayOpen, sharing } from "../permissions.js";
import { inClicks } from "../remedies.js";
import { filterOf, linesOf, rulesEditor } from "./share-rules.js";

/** The API's values of the option `rewrite`, by their text in a form. */
const REWRITE_VALUES = { false: false, true: true, never: "never" };

/** The options in a form. Those that are empty are left out. */
const optionsOf = (data, rules) =>
  ({ history: data.has("history"), rewrite: REWRITE_VALUES[data.get("rewrite")], selfContained: data.has("selfContained") || undefined, exempt: (!rules.exemption.hidden && data.has("exempt")) || undefined, ...rules.read() });

function optionFields(rules, options = {}) {
  return [
    h("div.fields", { oninput: rules.update },
      checkbox("History", "history", { checked: options.history, hint: "Time travel, streams and change feeds. Exposes deleted rows." }),
      select("Rewrite files", "rewrite", [["false", "Where needed"], ["true", "To plain Parquet"], ["never", "Never"]],
        { value: String(options.rewrite ?? false), hint: "A copy is needed if a client would misread a file, or if it holds withheld data. Never refuses such files." }),
      checkbox("Self-contained files", "selfContained", { checked: options.selfContained, hint: "Plain Parquet with all columns in every file, for tools that read only the file URLs." }),
      rules.exemption),
    rules,
  ];
}

function picker(share) {
  const chosen = new Map();
  let known = [];
  const scope = select("What to share", "scope", [["", "The tables that I select"]], { onchange: () => {
    view.hidden = Boolean(namespace());
    rules.update();
  } });
  const scopes = scope.querySelector("select");
  const namespace = () => scopes.value && JSON.parse(scopes.value);
  const tablesOf = (whole = namespace()) => (whole ? known.filter((table) => table.warehouse === whole.warehouse && table.namespace === whole.namespace) : [...chosen.values()]);
  const rules = rulesEditor(() => tablesOf(), () => share);
  const total = h("span.muted", { role: "status" }, "0 selected");
  const choose = (tables, isChosen) => {
    for (const table of tables) isChosen ? chosen.set(keyOf(table), table) : chosen.delete(keyOf(table));
    fill(total, `${chosen.size} selected`);
    rules.update();
  };
  const box = (table) => h("input", {
    type: "checkbox", checked: chosen.has(keyOf(table)), "aria-label": `Select ${placeOf(table)}`, onchange: (event) => choose([table], event.target.checked),
  });
  const all = (text, tables, isChosen) => button(text, () => {
    choose(tables(), isChosen);
    for (const one of view.querySelectorAll("td input")) one.checked = isChosen;
  }, { style: "small" });
  const ifEmpty = h("div");
  const view = grid("tables to share", [
    { title: "Selected", isUnlabelled: true, cell: box },
    { title: "Table", value: (table) => table.name },
    { title: "Format", value: formatOf },
    { title: "Location", value: placeOf },
  ], [], { style: "dense.short", ifEmpty, tools: [total, all("Select all", () => view.matching(), true), all("Clear", () => [...chosen.values()], false)] });
  const status = watchInventory((found) => {
    fill(ifEmpty, noTables(found));
    view.setRows((known = found.tables.filter((table) => !table.isView)));
    for (const [warehouse, ...levels] of found.folders.filter((folder) => folder.length > 1).slice(scopes.length - 1)) {
      scopes.append(h("option", { value: JSON.stringify({ warehouse, namespace: levels.join(".") }) }, `Namespace ${warehouse}.${levels.join(".")}, with its future tables`));
    }
    scope.hidden = scopes.length === 1;
  });
  return { element: [scope, status, view, optionFields(rules)], chosen: tablesOf, rules };
}

const allowedName = (name) => name.replace(/[\s./\p{Cc}]/gu, "_");

/** Gives the tables names that the protocol allows, each once. */
function named(tables, options) {
  const taken = new Set();
  return tables.map((table) => {
    const base = allowedName(table.name);
    let name = base;
    for (let n = 2; taken.has(name.toLowerCase()); n++) name = `${base}_${n}`;
    taken.add(name.toLowerCase());
    return { ...sourceOf(table), name, options };
  });
}

/** Without a share, it creates one. */
async function save(share, data, tables, rules) {
  const iceberg = data.get("scope") && JSON.parse(data.get("scope"));
  if (!iceberg && !tables.length) throw new ApiError("no table is selected");
  const [name, options] = [share?.name ?? data.get("name"), optionsOf(data, rules)];
  const schemaOf = ({ namespace }) => data.get("schema") || (namespace ? allowedName(namespace) : share?.schemas?.[0]?.name ?? "default");
  const schemas = iceberg ? [{ name: schemaOf(iceberg), tables: [], source: { iceberg, options } }]
    : [...Map.groupBy(tables, (table) => schemaOf(table).toLowerCase()).values()].map((some) => ({ name: schemaOf(some[0]), tables: named(some, options) }));
  const additions = iceberg ? { addSources: schemas.map(({ name: schema, source }) => ({ schema, source })) }
    : { add: schemas.flatMap((schema) => schema.tables.map((table) => ({ schema: schema.name, ...table }))) };
  if (share) await change("PATCH", path`/shares/${name}`, additions, shareBasis(share));
  else await change("POST", "/shares", { name, description: data.get("description") ?? "", schemas });
  toast(`${iceberg ? `Namespace ${iceberg.namespace}` : plural(tables.length, "table")} shared.`);
  go(mayOpen("shares", name) ? route(["shares", name]) : undefined);
}

const schemaInput = () => input("Schema", "schema", { placeholder: "Each table's namespace", hint: "Recipients see SHARE.SCHEMA.TABLE." });

export function createShare() {
  const { element, chosen, rules } = picker();
  const names = fields(input("Name", "name", { required: true }), schemaInput(), input("Description", "description"));
  form("Create share", [names, element], "Create share", (data) => save(undefined, data, chosen(), rules), { isWide: true, footer: rules.outcome });
}

export function addTables(share) {
  const { element, chosen, rules } = picker(share);
  form(`Add tables to ${share.name}`, [schemaInput(), element], "Add",
    (data) => save(share, data, chosen(), rules), { isWide: true, footer: rules.outcome });
}

export async function shareTable(table) {
  const { shares } = mayOpen("shares") && may(sharing("UpdateShare")) ? await admin("GET", "/shares") : { shares: [] };
  const name = input("Name of the new share", "name", { required: true });
  const chosen = () => shares.find((share) => share.name === target.querySelector("select").value);
  const onchange = () => {
    name.hidden = name.querySelector("input").disabled = Boolean(chosen());
    rules.update();
  };
  const target = select("Share", "share", [...(may(sharing("CreateShare")) ? [["", "A new share"]] : []), ...shares.map((share) => share.name)], { onchange });
  const rules = rulesEditor(() => [table], chosen);
  onchange();
  form(`Share ${table.name}`, [fields(target, name, schemaInput()), optionFields(rules)], "Share", (data) => save(chosen(), data, [table], rules), { isWide: true, footer: rules.outcome });
}

/** The values that turn the parts of a rule, and the options of a table, off. */
const NO_RULE = { excludeColumns: [], masks: {}, rowFilter: "", partitionFilter: "" };
const NO_OPTIONS = { ...NO_RULE, columns: [], history: false, rewrite: false, selfContained: false, exempt: false, maintenance: "off", deleteProtection: false };
const completed = (unset) => (given) => Object.fromEntries(Object.entries(unset).map(([name, value]) => [name, given?.[name] ?? value]));

const declared = (table) => table?.declaredOptions ?? table?.options ?? {};

/** The user's edits, as a change of a table's present options. */
function alteration(old, edited, present, isReopened) {
  const [shown, wanted, now] = [old, edited, present].map(completed(NO_OPTIONS));
  const result = merged(shown, wanted, now);
  // An empty list stands for all columns.
  if (wanted.columns.length && now.columns.length) {
    if (!shown.columns.length) result.columns = wanted.columns.filter((name) => now.columns.includes(name));
    if (!result.columns.length) throw new ApiError("together with the other change, no column is left", { remedy: "click Cancel, and open the options again" });
  }
  // Only what was changed is sent: setting a filter again would open a table that a schema change has closed.
  const options = { ...changedFields(now, result), ...(isReopened && completed({ ...NO_RULE, columns: [] })(result)) };
  if (options.masks) options.masks = { ...changedEntries(now.masks, result.masks, "off"), ...result.masks };
  const absent = present?.absentColumns?.filter((name) => Object.hasOwn(result.masks, name) || result.excludeColumns.includes(name));
  if (absent?.length && ["columns", ...Object.keys(NO_RULE)].some((name) => name in options)) options.absentColumns = absent;
  return options;
}

export function editOptions(share, schema, table) {
  const old = declared(table);
  const rules = rulesEditor(() => [table], () => share, old);
  const ofDelta = isDelta(table) && fields(
    input("Compact and checkpoint every", "maintenance", { value: old.maintenance, placeholder: "Off", hint: "Such as 6h or 1d." }),
    checkbox("Delete protection", "deleteProtection", { checked: old.deleteProtection, hint: "Refuses S3 deletes of the table's live files." }));
  const reopen = table.closed && !table.view && [notice("warn", inClicks(table.closed, share.diagnostics)), checkbox("Open the table again", "reopen", { hint: "Check the columns and filters in the preview first." })];
  form(`Options of ${schema}.${table.name}`, [reopen, optionFields(rules, old), ofDelta], "Save", async (data) => {
    const wanted = { ...optionsOf(data, rules), ...(ofDelta && { maintenance: data.get("maintenance").trim() || undefined, deleteProtection: data.has("deleteProtection") }) };
    const optionsOn = (now) => {
      const present = now.schemas?.find(({ name }) => name === schema)?.tables?.find(({ name }) => name === table.name);
      return alteration(old, wanted, declared(present), data.has("reopen"));
    };
    const released = old.history && !wanted.history && await retentionNotice(share.name, "Those of this table's earlier versions");
    if (released) await ask("Delete data?", released, "Change and delete", { isDangerous: true });
    // Somebody else may have made the same edit, and an empty change is refused.
    const request = (now, options = optionsOn(now)) => (Object.keys(options).length ? { alter: [{ schema, name: table.name, options }] } : { description: now.description ?? "" });
    if (Object.keys(optionsOn(share)).length) await change("PATCH", path`/shares/${share.name}`, request, shareBasis(share));
    go();
  }, { isWide: true, footer: rules.outcome });
}

export const maskLines = (masks = {}) => Object.entries(masks).map((mask) => mask.join("="));

function masksOf(text, old) {
  const stored = new Map(Object.entries(old).map((mask) => [mask.join("="), mask]));
  const masks = new Map();
  for (const line of linesOf(text)) {
    const [name, mask] = stored.get(line) ?? line.match(/^\s*([^=]+?)\s*=\s*(.+)$/)?.slice(1) ?? [];
    if (!name) throw new ApiError(`the mask "${line}" is not written as COLUMN=MASK`);
    if (masks.has(name)) throw new ApiError(`the column "${name}" has two masks`);
    masks.set(name, mask);
  }
  return Object.fromEntries(masks);
}

export function editRule(share) {
  const whole = completed({ ...NO_RULE, absentColumns: [] });
  const old = whole(share.rule);
  const area = (label, name, value, hint) => textarea(label, name, { rows: 2, value, placeholder: "None", hint });
  form(`Rule of ${share.name}`, [
    muted("It applies to every table of the share, also to those added later, besides their own options. A table that it does not fit is not shared."),
    area("Row filter", "rowFilter", old.rowFilter, "SQL, such as region = current_recipient('region')."),
    area("Partition filter", "partitionFilter", old.partitionFilter, "On partition columns; it selects whole files."),
    fields(
      area("Masks", "masks", maskLines(old.masks).join("\n"), "One on each line, such as email=hash, card=last:4 or born=year."),
      area("Excluded", "excludeColumns", old.excludeColumns.join("\n"), "Columns that are never shared, one on each line."),
      area("May be absent", "absentColumns", old.absentColumns.join("\n"), "Masked or excluded columns that a table need not have.")),
  ], "Save", async (data) => {
    const [rowFilter, partitionFilter] = ["rowFilter", "partitionFilter"].map((name) => filterOf(data.get(name), old[name]));
    const [excludeColumns, absentColumns] = ["excludeColumns", "absentColumns"].map((name) => linesOf(data.get(name)));
    const wanted = whole({ rowFilter, partitionFilter, excludeColumns, absentColumns, masks: masksOf(data.get("masks"), old.masks) });
    await change("PATCH", path`/shares/${share.name}`, (now) => {
      const rule = merged(old, wanted, whole(now.rule));
      return { rule: { ...rule, masks: changedEntries(now.rule?.masks, rule.masks, "off") } };
    }, shareBasis(share));
    go();
  }, { isWide: true });
}
