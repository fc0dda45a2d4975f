// The dialogs that put tables into a share, and set their history and filters.

import { ApiError, admin, path } from "../api.js";
import { formatOf, isDelta, keyOf, noTables, placeOf, sourceOf, watchInventory } from "../catalog.js";
import { button, checkbox, fields, form, input, select } from "../dialog.js";
import { fill, go, h, notice, route, toast } from "../dom.js";
import { plural } from "../format.js";
import { grid } from "../grid.js";
import { inClicks } from "../remedies.js";
import { rulesEditor } from "./share-rules.js";

/** The options in a form. Those that are empty are left out. */
const optionsOf = (data, rules) => ({ history: data.has("history"), rewrite: data.has("rewrite"), selfContained: data.has("selfContained") || undefined, ...rules.read() });

function optionFields(rules, options = {}) {
  return [
    fields(
      checkbox("History", "history", { checked: options.history, hint: "Time travel, streams and change feeds. Exposes deleted rows." }),
      checkbox("Plain Parquet", "rewrite", { checked: options.rewrite, hint: "Rewrites files so that every client reads them, without deleted rows or dropped columns." }),
      checkbox("Self-contained files", "selfContained", { checked: options.selfContained, hint: "Plain Parquet with all columns in every file, for tools that read only the file URLs." })),
    rules,
  ];
}

function picker() {
  const chosen = new Map();
  const rules = rulesEditor(() => [...chosen.values()]);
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
    view.setRows(found.tables.filter((table) => !table.isView));
  });
  return { element: [status, view, optionFields(rules)], chosen: () => [...chosen.values()], rules };
}

/** Gives the tables names that the protocol allows, each once. */
function named(tables, options) {
  const taken = new Set();
  return tables.map((table) => {
    const base = table.name.replace(/[\s./\p{Cc}]/gu, "_");
    let name = base;
    for (let n = 2; taken.has(name.toLowerCase()); n++) name = `${base}_${n}`;
    taken.add(name.toLowerCase());
    return { ...sourceOf(table), name, options };
  });
}

async function save(share, isNew, data, tables, rules) {
  if (!tables.length) throw new ApiError("no table is selected");
  const [schema, added] = [data.get("schema"), named(tables, optionsOf(data, rules))];
  if (isNew) await admin("POST", "/shares", { name: share, description: data.get("description") ?? "", schemas: [{ name: schema, tables: added }] });
  else await admin("PATCH", path`/shares/${share}`, { add: added.map((table) => ({ schema, ...table })) });
  toast(`${plural(added.length, "table")} shared.`);
  go(route(["shares", share]));
}

const schemaInput = (value = "default") => input("Schema", "schema", { required: true, value, hint: "Recipients see SHARE.SCHEMA.TABLE." });

export function createShare() {
  const { element, chosen, rules } = picker();
  const names = fields(input("Name", "name", { required: true }), schemaInput(), input("Description", "description"));
  form("Create share", [names, element], "Create share", (data) => save(data.get("name"), true, data, chosen(), rules), { isWide: true });
}

export function addTables(share) {
  const { element, chosen, rules } = picker();
  form(`Add tables to ${share.name}`, [schemaInput(share.schemas?.[0]?.name), element], "Add",
    (data) => save(share.name, false, data, chosen(), rules), { isWide: true });
}

export async function shareTable(table) {
  const { shares } = await admin("GET", "/shares");
  const name = input("Name of the new share", "name", { required: true });
  const onchange = ({ target }) => (name.hidden = name.querySelector("input").disabled = target.value !== "");
  const target = select("Share", "share", [["", "A new share"], ...shares.map((share) => share.name)], { onchange });
  const rules = rulesEditor(() => [table]);
  form(`Share ${table.name}`, [fields(target, name, schemaInput()), optionFields(rules)], "Share",
    (data) => save(data.get("share") || data.get("name"), !data.get("share"), data, [table], rules), { isWide: true });
}

export function editOptions(share, schema, table, diagnostics) {
  const old = table.options ?? {};
  const rules = rulesEditor(() => [table], old);
  const ofDelta = isDelta(table) && fields(
    input("Compact and checkpoint every", "maintenance", { value: old.maintenance, placeholder: "Off", hint: "Such as 6h or 1d." }),
    checkbox("Delete protection", "deleteProtection", { checked: old.deleteProtection, hint: "Refuses S3 deletes of the table's live files." }));
  const reopen = table.closed && [notice("warn", inClicks(table.closed, diagnostics)), checkbox("Open the table again", "reopen", { hint: "Check the columns and filters in the preview first." })];
  form(`Options of ${schema}.${table.name}`, [reopen, optionFields(rules, old), ofDelta], "Save", async (data) => {
    const wanted = { ...optionsOf(data, rules), ...(ofDelta && { maintenance: data.get("maintenance").trim() || undefined, deleteProtection: data.has("deleteProtection") }) };
    const unset = { history: false, rewrite: false, selfContained: false, columns: [], excludeColumns: [], masks: {}, rowFilter: "", partitionFilter: "", maintenance: "off", deleteProtection: false };
    // Only what was changed is sent: setting a filter again would open a table that a schema change has closed.
    const isSent = ([name, value]) => JSON.stringify(value) !== JSON.stringify(old[name] ?? unset[name]) || (data.has("reopen") && /[cC]olumns|Filter/.test(name));
    const options = Object.fromEntries(Object.entries(wanted).map(([name, value]) => [name, value ?? unset[name]]).filter(isSent));
    if (old.masks && (options.masks || data.has("reopen"))) options.masks = { ...Object.fromEntries(Object.keys(old.masks).map((name) => [name, "off"])), ...wanted.masks };
    if (Object.keys(options).length) await admin("PATCH", path`/shares/${share}`, { alter: [{ schema, name: table.name, options }] });
    go();
  }, { isWide: true });
}
