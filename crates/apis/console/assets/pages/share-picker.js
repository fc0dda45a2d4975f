// Chooses what is added to a share: some tables, a namespace or prefix with its future tables, or a volume.

import { formatOf, isDelta, keyOf, noTables, placeOf, splitUrl, watchInventory } from "../catalog.js";
import { button, fields, input, select } from "../dialog.js";
import { fill, h } from "../dom.js";
import { grid } from "../grid.js";

/** @typedef {{ name: string, sourceType: string, warehouse?: string, namespace?: string, table?: string, bucket?: string, location?: string, isView?: boolean }} Table */
/** @typedef {{ iceberg?: { warehouse: string, namespace: string }, delta?: string }} Source */
/** @typedef {{ schemas?: { name: string, source?: Source }[] }} Share */

/**
 * @typedef {object} Choice
 * @property {Table[]} tables The tables that are shared at once.
 * @property {Source & { exclude: string[] }} [source]
 * @property {{ bucket: string, location: string }} [volume]
 */

/** @type {(source: Source) => string} */
export const placeOfSource = ({ iceberg, delta }) => delta ?? `${iceberg?.warehouse}.${iceberg?.namespace}`;

/** @type {(table: Table) => string} */
const folderName = ({ location = "" }) => location.slice(location.lastIndexOf("/") + 1);

/**
 * The name under which a source has a table, or undefined if the table is not directly in it.
 * @type {(source: Source, table: Table) => string | undefined}
 */
export function nameIn({ iceberg, delta = "" }, table) {
  if (iceberg) return table.warehouse === iceberg.warehouse && table.namespace === iceberg.namespace ? table.table : undefined;
  const { bucket, location } = splitUrl(delta);
  const name = folderName(table);
  return isDelta(table) && name && table.bucket === bucket && table.location === (location ? `${location}/${name}` : name) ? name : undefined;
}

/**
 * `onChange` is called when the choice changes without an input event.
 * @param {Share | undefined} share
 * @param {() => void} onChange
 */
export function picker(share, onChange) {
  /** @type {Map<string, Table>} */
  const selected = new Map();
  /** The keys of the unticked tables of a source. */
  const excluded = new Set();
  /** @type {Table[]} */
  let known = [];

  const kinds = [["", "The tables that I select"], ["prefix", "A folder of Delta tables, with its future tables"], ["volume", "All files of a folder, as a volume"]];
  const scope = select("What to share", "scope", kinds, { oninput: changeScope });
  const scopes = scope.querySelector("select");
  const folder = input("Folder", "folder", { required: true, pattern: "s3a?://.+", placeholder: "s3://BUCKET/PATH", oninput: changeScope });
  const url = folder.querySelector("input");
  const volumeName = input("Name of the volume", "volume", { placeholder: "The folder's name" });

  /** @returns {Source | undefined} */
  function source() {
    if (scopes.value === "prefix") return { delta: url.value.trim() };
    return scopes.value.startsWith("{") ? { iceberg: JSON.parse(scopes.value) } : undefined;
  }

  function offered() {
    const whole = source();
    return whole ? known.filter((table) => nameIn(whole, table)) : known;
  }

  /** @returns {Choice} */
  function choice() {
    if (scopes.value === "volume") return { tables: [], volume: splitUrl(url.value.trim()) };
    const whole = source();
    if (!whole) return { tables: [...selected.values()] };
    const { true: left = [], false: tables = [] } = Object.groupBy(offered(), (table) => String(excluded.has(keyOf(table))));
    return { tables, source: { ...whole, exclude: left.map((table) => nameIn(whole, table) ?? "") } };
  }

  const total = h("span.muted", { role: "status" });
  const showTotal = () => fill(total, `${choice().tables.length} selected`);

  /** @type {(tables: Table[], isChosen: boolean) => void} */
  function choose(tables, isChosen) {
    const isWhole = Boolean(source());
    for (const table of tables) {
      if (isWhole) excluded[isChosen ? "delete" : "add"](keyOf(table));
      else if (isChosen) selected.set(keyOf(table), table);
      else selected.delete(keyOf(table));
    }
    showTotal();
    onChange();
  }

  /** @param {Table} table */
  function box(table) {
    const checked = source() ? !excluded.has(keyOf(table)) : selected.has(keyOf(table));
    const element = h("input", { type: "checkbox", checked, "aria-label": `Select ${placeOf(table)}`, oninput: () => choose([table], element.checked) });
    return element;
  }

  /** @type {(text: string, tables: () => Table[], isChosen: boolean) => HTMLElement} */
  const all = (text, tables, isChosen) => button(text, () => {
    choose(tables(), isChosen);
    view.setRows(offered());
  }, { style: "small" });

  const ifEmpty = h("div", null);
  /** @type {HTMLElement & { matching: () => Table[], setRows: (rows: Table[]) => void }} */
  const view = grid("tables to share", [
    { title: "Selected", isUnlabelled: true, cell: box },
    { title: "Table", value: (/** @type {Table} */ table) => table.name },
    { title: "Format", value: formatOf },
    { title: "Location", value: placeOf },
  ], [], /** @type {object} */ ({ style: "dense.short", ifEmpty, tools: [total, all("Select all", () => view.matching(), true), all("Clear", () => choice().tables, false)] }));

  function showScope() {
    url.disabled = !["prefix", "volume"].includes(scopes.value);
    folder.hidden = url.disabled;
    volumeName.hidden = scopes.value !== "volume";
    view.hidden = !volumeName.hidden;
    ifEmpty.hidden = Boolean(source());
    view.setRows(offered());
    showTotal();
  }

  function changeScope() {
    showScope();
    onChange();
  }

  const status = watchInventory((/** @type {{ tables: Table[], folders: string[][] }} */ found) => {
    fill(ifEmpty, noTables(found));
    known = found.tables.filter((table) => !table.isView);
    for (const [warehouse, ...levels] of found.folders.filter((names) => names.length > 1).slice(scopes.length - kinds.length)) {
      const iceberg = { warehouse, namespace: levels.join(".") };
      const place = placeOfSource({ iceberg });
      // A second schema would bring back the tables that were removed from the first.
      const holder = share?.schemas?.find((schema) => schema.source && placeOfSource(schema.source) === place);
      const text = `Namespace ${place}, ${holder ? `already shared as ${holder.name}` : "with its future tables"}`;
      scopes.append(h("option", { value: JSON.stringify(iceberg), disabled: Boolean(holder) }, text));
    }
    showScope();
    if (source()) onChange();
  });
  return { element: [fields(scope, folder, volumeName), status, view], choice };
}
