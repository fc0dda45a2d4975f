// The dialogs that put tables into a share, and set their history and filters.

import { ApiError, admin, path } from "../api.js";
import { findTables, formatOf, isDelta, keyOf, placeOf } from "../catalog.js";
import { button, checkbox, fields, form, input, select, show, textarea } from "../dialog.js";
import { empty, fill, go, h, muted, notice, route, row, toast } from "../dom.js";
import { plural, words } from "../format.js";
import { grid } from "../grid.js";

/** Only the fields that say where a table is. */
const sourceOf = ({ name, sourceType, bucket, location, warehouse, namespace, table, leaveOutColumns }) =>
  ({ name, sourceType, bucket, location, warehouse, namespace, table, leaveOutColumns });

export async function previewGrid(table, options) {
  const { columns, rows, complete, version } = await admin("POST", "/tables/preview", { ...sourceOf(table), options });
  const column = (title, n) =>
    ({ title, value: (values) => values[n], cell: (values) => (values[n] == null ? h("span.null", null, "null") : h("span.value", null, values[n])) });
  const ifEmpty = complete ? empty("No rows", "The table is empty, or no row passes the filters.") : empty("No rows found in time", "Later files may have some.");
  return [
    grid("rows", columns.map(column), rows, { exportAs: `${table.name}-preview.csv`, pageSize: 20, ifEmpty }),
    rows.length > 0 && muted(`${complete ? "All" : "The first"} ${plural(rows.length, "row")} of version ${version}.`),
  ];
}

/** The options in a form. Those that are empty are left out. */
function optionsOf(data, old = {}) {
  const text = (name) => data.get(name)?.trim() || undefined;
  // A text area changes line endings, which is no change of the filter.
  const filter = (name) => (text(name)?.replaceAll("\r", "") === old[name]?.replaceAll("\r", "") ? old[name] : text(name));
  // A column's name may have a comma, which only the stored list tells apart.
  const columns = text("columns") === old.columns?.join(", ") ? old.columns : text("columns") && words(text("columns"));
  return { history: data.has("history"), rewrite: data.has("rewrite"), selfContained: data.has("selfContained") || undefined, columns, rowFilter: filter("rowFilter"), partitionFilter: filter("partitionFilter") };
}

/** `chosen()` gives the tables that the options are for. */
function optionFields(chosen, options = {}) {
  const preview = async () => {
    const [table] = chosen();
    if (!table) throw new ApiError("no table is selected");
    const given = { ...optionsOf(new FormData(filters.closest("form")), options), allowedLocations: options.allowedLocations, masks: options.masks };
    show(`What recipients get of ${table.name}`, await previewGrid(table, given), { isWide: true });
  };
  const filters = h("details", { open: Boolean(options.columns || options.rowFilter || options.partitionFilter) },
    h("summary", null, "Share only some columns or rows"),
    h("div.stack", null,
      input("Columns", "columns", { value: options.columns?.join(", "), placeholder: "All", hint: "Separated by commas." }),
      fields(
        textarea("Row filter", "rowFilter", { rows: 2, value: options.rowFilter, placeholder: "None", hint: "SQL, such as region = 'emea'." }),
        textarea("Partition filter", "partitionFilter", { rows: 2, value: options.partitionFilter, placeholder: "None", hint: "On partition columns; no file is rewritten." })),
      row(button("Preview", preview))));
  return [
    fields(
      checkbox("History", "history", { checked: options.history, hint: "Time travel, streams and change feeds. Exposes deleted rows." }),
      checkbox("Plain Parquet", "rewrite", { checked: options.rewrite, hint: "Rewrites files so that every client reads them, without deleted rows or dropped columns." }),
      checkbox("Self-contained files", "selfContained", { checked: options.selfContained, hint: "Plain Parquet with all columns in every file, for tools that read only the file URLs." })),
    filters,
  ];
}

function picker() {
  const chosen = new Map();
  const total = h("span.muted", { role: "status" }, "0 selected");
  const choose = (tables, isChosen) => {
    for (const table of tables) isChosen ? chosen.set(keyOf(table), table) : chosen.delete(keyOf(table));
    fill(total, `${chosen.size} selected`);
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
  ], [], { pageSize: 6, ifEmpty, tools: [total, all("Select all", () => view.matching(), true), all("Clear", () => [...chosen.values()], false)] });
  const onDone = () => fill(ifEmpty, empty("No tables found", "Upload a Delta table's folder under Buckets, or run lakeport table import."));
  return { element: [findTables(view, { onDone }), view], chosen: () => [...chosen.values()] };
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

async function save(share, isNew, data, tables) {
  if (!tables.length) throw new ApiError("no table is selected");
  const [schema, added] = [data.get("schema"), named(tables, optionsOf(data))];
  if (isNew) await admin("POST", "/shares", { name: share, description: data.get("description") ?? "", schemas: [{ name: schema, tables: added }] });
  else await admin("PATCH", path`/shares/${share}`, { add: added.map((table) => ({ schema, ...table })) });
  toast(`${plural(added.length, "table")} shared.`);
  go(route(["shares", share]));
}

const schemaInput = (value = "default") => input("Schema", "schema", { required: true, value, hint: "Recipients see SHARE.SCHEMA.TABLE." });

export function createShare() {
  const { element, chosen } = picker();
  const names = fields(input("Name", "name", { required: true }), schemaInput(), input("Description", "description"));
  form("Create share", [names, element, optionFields(chosen)], "Create share", (data) => save(data.get("name"), true, data, chosen()), { isWide: true });
}

export function addTables(share) {
  const { element, chosen } = picker();
  form(`Add tables to ${share.name}`, [schemaInput(share.schemas?.[0]?.name), element, optionFields(chosen)], "Add",
    (data) => save(share.name, false, data, chosen()), { isWide: true });
}

export async function shareTable(table) {
  const { shares } = await admin("GET", "/shares");
  const name = input("Name of the new share", "name", { required: true });
  const onchange = ({ target }) => (name.hidden = name.querySelector("input").disabled = target.value !== "");
  const target = select("Share", "share", [["", "A new share"], ...shares.map((share) => share.name)], { onchange });
  form(`Share ${table.name}`, [fields(target, name, schemaInput()), optionFields(() => [table])], "Share",
    (data) => save(data.get("share") || data.get("name"), !data.get("share"), data, [table]), { isWide: true });
}

export function editOptions(share, schema, table) {
  const old = table.options ?? {};
  const ofDelta = isDelta(table) && fields(
    input("Compact and checkpoint every", "maintenance", { value: old.maintenance, placeholder: "Off", hint: "Such as 6h or 1d." }),
    checkbox("Delete protection", "deleteProtection", { checked: old.deleteProtection, hint: "Refuses S3 deletes of the table's live files." }));
  const reopen = table.closed && [notice("warn", table.closed), checkbox("Open the table again", "reopen", { hint: "Check the columns and filters with Preview first." })];
  form(`Options of ${schema}.${table.name}`, [reopen, optionFields(() => [table], old), ofDelta], "Save", async (data) => {
    const wanted = { ...optionsOf(data, old), ...(ofDelta && { maintenance: data.get("maintenance").trim() || undefined, deleteProtection: data.has("deleteProtection") }) };
    const unset = { history: false, rewrite: false, selfContained: false, columns: [], rowFilter: "", partitionFilter: "", maintenance: "off", deleteProtection: false };
    // Only what was changed is sent: setting a filter again would open a table that a schema change has closed.
    const isSent = ([name, value]) => JSON.stringify(value) !== JSON.stringify(old[name] ?? unset[name]) || (data.has("reopen") && /columns|Filter/.test(name));
    const options = Object.fromEntries(Object.entries(wanted).map(([name, value]) => [name, value ?? unset[name]]).filter(isSent));
    if (data.has("reopen") && old.masks) options.masks = old.masks;
    if (Object.keys(options).length) await admin("PATCH", path`/shares/${share}`, { alter: [{ schema, name: table.name, options }] });
    go();
  }, { isWide: true });
}
