// Who has read a table, or one of its columns, according to the audit log.

import { admin } from "../api.js";
import { pathOf, segmentsOf } from "../catalog.js";
import { fields, input, suggesting } from "../dialog.js";
import { badge, card, empty, go, h, later, link, linkButton, muted, notice, route } from "../dom.js";
import { time, who } from "../format.js";
import { grid } from "../grid.js";
import { warnings } from "./activity.js";
import { momentOf } from "./audit.js";

/** @typedef {{ reader: string, readerType: string, column?: string, through: string[], firstAt: string, lastAt: string }} Reader */
/** @typedef {{ source: string, since: string, until?: string, column?: string }} Filters */

/** @type {Record<string, string>} */
const WAYS = { load: "the catalog", credentials: "storage credentials", preview: "a preview", files: "its files" };
/** @type {Record<string, string>} */
const EXPOSURES = { visible: "its values", masked: "masked values", unknown: "not recorded" };

/** @param {Filters} filters */
async function readers(filters) {
  const { source, column } = filters;
  const found = await admin("POST", "/audit/readers", { source, column, since: momentOf(filters.since), until: momentOf(filters.until) });
  const ways = (/** @type {Reader} */ { readerType, through }) => through.map((way) => (readerType === "recipient" ? way : WAYS[way] ?? way)).join(", ");
  const exposure = (/** @type {Reader} */ { column: got = "unknown" }) => EXPOSURES[got] ?? got;
  /** @param {Reader} one */
  const name = ({ reader, readerType }) =>
    (readerType === "anonymous" ? reader : link(who(reader), ["audit"], { ...filters, [readerType === "user" ? "principal" : "recipient"]: reader }));
  /** @type {({ title: string, value: (one: Reader) => unknown, cell?: (one: Reader) => unknown, isHidden?: boolean } | undefined)[]} */
  const columns = [
    { title: "Reader", value: (one) => one.reader, cell: (one) => [name(one), h("small.below", null, one.readerType)] },
    { title: "Type", value: (one) => one.readerType, isHidden: true },
    column ? { title: "Got", value: exposure, cell: (one) => badge(exposure(one), one.column === "visible" ? "warn" : "") } : undefined,
    { title: "Through", value: ways },
    { title: "First", value: (one) => one.firstAt, isHidden: true },
    { title: "Last", value: (one) => one.lastAt, cell: (one) => [time(one.lastAt), h("small.below", null, "first ", time(one.firstAt))] },
  ];
  const options = { style: "compact.wrapped", exportAs: "readers.csv", ifEmpty: empty("No reads are recorded in this period", column ? "Readers who were not given this column are left out." : "") };
  return [
    warnings(found),
    column && !found.isColumnListed && notice("warn", `No record of this period names a column ${column}. Check its spelling.`),
    card("Readers", [
      grid("readers", columns.filter(Boolean), found.readers, options),
      muted("A column counts as read by whoever was given it, whether or not their query used it."),
    ], linkButton("Show the records", ["audit"], filters)),
  ];
}

/**
 * @param {import("./table-names.js").Table} table
 * @param {{ name: string }[]} columns
 * @param {Record<string, string | undefined>} query
 */
export function tableReads(table, columns, { since = "30d", until, column }) {
  /** @param {SubmitEvent} event */
  const onsubmit = (event) => {
    event.preventDefault();
    go(route(segmentsOf(table), { tab: "Reads", ...Object.fromEntries(new FormData(/** @type {HTMLFormElement} */ (event.target))) }));
  };
  const filters = h("form.card.stack", { onsubmit }, fields(
    suggesting("Column", "column", columns.map(({ name }) => name), { value: column, placeholder: "Any" }),
    input("Since", "since", { value: since, placeholder: "7d or 2026-01-31", hint: "" }),
    input("Before", "until", { value: until, placeholder: "Now", hint: "" }),
    h("button.primary.beside-fields", { type: "submit" }, "Show")));
  return [filters, later(() => readers({ source: pathOf(table), since, until, column }))];
}
