// The namespaces and prefixes that a share follows, the names that they leave out, and its empty schemas.

import { retentionNotice } from "../consequences.js";
import { button, confirm, form, textarea } from "../dialog.js";
import { card, h, notice } from "../dom.js";
import { plural } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { placeOfSource } from "./share-picker.js";
import { linesOf } from "./share-rules.js";
import { reattachButton, rowButton, updateShare } from "./share-states.js";
import { editSource } from "./share-tables.js";

/** @typedef {import("./share-picker.js").Source & { exclude?: string[], options?: object }} Source */
/** @typedef {{ name: string, source?: Source, tables?: { name: string, discovered?: boolean }[], volumes?: [], skipped?: [] }} Schema */
/** @typedef {{ name: string, schemas?: Schema[] }} Share */
/** @typedef {Schema & { source: Source }} Followed */

/** @type {(share: Share, schema: Followed) => Promise<void>} */
async function stopSharing(share, { name, source, tables = [] }) {
  const found = plural(tables.filter(({ discovered }) => discovered).length, "table");
  confirm(`Stop sharing ${placeOfSource(source)}?`, `Recipients lose the ${found} found there within a second, and get no later ones. Tables that were added by name stay, and so does the data.`,
    "Stop sharing", () => updateShare(share, { removeSources: [name] }), await retentionNotice(share.name, "Those of these tables"));
}

/** @type {(share: Share, schema: Followed) => void} */
function exclude(share, { name, source }) {
  const names = textarea("Names", "names", { rows: 3, required: true, hint: "One on each line, also of tables that do not exist yet. * and ? are wildcards, as in tmp_*." });
  form(`Exclude tables of ${placeOfSource(source)}`, names, "Exclude",
    (/** @type {FormData} */ data) => updateShare(share, { alter: [{ schema: name, exclude: linesOf(data.get("names")) }] }));
}

/**
 * @param {Share} share
 * @param {boolean} mayEdit
 * @param {(table: { options?: object }) => unknown} terms Shows what recipients get under some options.
 */
export function sourcesCard(share, mayEdit, terms) {
  const schemas = /** @type {Followed[]} */ ((share.schemas ?? []).filter(({ source }) => source));
  const removed = schemas.flatMap(({ name: schema, source }) => (source.exclude ?? []).map((pattern) => ({ schema, pattern, name: `${schema}.${pattern}` })));
  /** @typedef {(typeof removed)[number]} Removed */
  const subject = (/** @type {Followed} */ { name }) => `${name}.*`;
  const restore = (/** @type {Removed} */ { schema, pattern }) => () => updateShare(share, { alter: [{ schema, unexclude: [pattern] }] });
  return schemas.length > 0 && card("Namespaces and folders", [
    grid("shared namespaces and folders", [
      { title: "Name", value: subject },
      { title: "Source", value: (/** @type {Followed} */ { name, source }) => `New tables of ${placeOfSource(source)} join the schema ${name} by themselves.` },
      { title: "Recipients get", cell: (/** @type {Followed} */ { source }) => terms(source) },
      actionColumn((/** @type {Followed} */ schema) => mayEdit && [
        reattachButton(share, { schema: schema.name, table: "*" }),
        rowButton("Options", subject(schema), () => editSource(share, schema)),
        rowButton("Exclude", `from ${subject(schema)}`, () => exclude(share, schema)),
        rowButton("Stop sharing", subject(schema), () => stopSharing(share, schema), "danger"),
      ]),
    ], schemas, /** @type {object} */ ({ pageSize: 10 })),
    removed.length > 0 && grid("removed and excluded names", [
      { title: "Removed or excluded", value: (/** @type {Removed} */ { name }) => name },
      actionColumn((/** @type {Removed} */ one) => mayEdit && rowButton("Share again", one.name, restore(one))),
    ], removed, /** @type {object} */ ({ pageSize: 10, style: "compact" })),
  ]);
}

/**
 * A schema outlasts its tables, and recipients still see its name.
 * @param {Share} share
 * @param {boolean} mayEdit
 */
export function emptySchemas(share, mayEdit) {
  const names = (share.schemas ?? []).filter(({ source, tables, volumes, skipped }) => !source && !tables?.length && !volumes?.length && !skipped?.length).map(({ name }) => name);
  const remove = () => updateShare(share, { removeSchemas: names });
  return names.length > 0 && notice("", h("div.row.toolbar", null, `Recipients see ${plural(names.length, "empty schema")}: ${names.join(", ")}.`,
    mayEdit && button("Remove empty schemas", remove, { style: "small" })));
}
