// What each recipient has used in a month, for an invoice.

import { admin } from "../api.js";
import { button, fields, select } from "../dialog.js";
import { badge, bullets, card, empty, go, h, later, link, muted, notice, route, saveFile, stats } from "../dom.js";
import { bytes, count, plural, who } from "../format.js";
import { grid } from "../grid.js";

/**
 * @typedef {{ queries: number, filesListed: number, bytesListed: number, rowsListed: number, filesWithoutRowCount: number,
 *   queriesWithoutListing: number, bytesDownloaded: number }} Counts
 * @typedef {{ period?: string, recipientId: string, recipient: string, description?: string, removed: boolean, share?: string,
 *   schema?: string, table?: string, counts: Counts }} Row
 * @typedef {{ month: string, split: string, recipient?: string }} View
 */

/** The store keeps usage for three years. */
const MONTHS = 36;
const SPLITS = [["month", "Recipient"], ["day", "Recipient and day"], ["table", "Recipient and table"]];

/**
 * The start of a month in UTC.
 * @param {Date} from
 * @param {number} nMonths how many months later than that of `from`
 */
const monthStart = (from, nMonths) => new Date(Date.UTC(from.getUTCFullYear(), from.getUTCMonth() + nMonths));
const monthOf = (/** @type {Date} */ date) => date.toISOString().slice(0, 7);

/**
 * A recipient's name, with a mark if it has been removed.
 * @param {unknown} name
 * @param {boolean} isRemoved
 */
export const withRemoval = (name, isRemoved) => [name, isRemoved && [" ", badge("removed")]];

// A plus marks a number that leaves out something unknown.
const rowsListed = (/** @type {Counts} */ counts) => `${count(counts.rowsListed)}${counts.queriesWithoutListing || counts.filesWithoutRowCount ? "+" : ""}`;
const bytesListed = (/** @type {Counts} */ counts) => `${bytes(counts.bytesListed)}${counts.queriesWithoutListing ? "+" : ""}`;

/** @param {Counts} total */
function unknownNote({ queriesWithoutListing, filesWithoutRowCount }) {
  const causes = [
    queriesWithoutListing > 0 && `${count(queriesWithoutListing)} of the queries gave access without a list of files, as an Iceberg load does`,
    filesWithoutRowCount > 0 && `${plural(filesWithoutRowCount, "file")} had no row count`,
  ].filter(Boolean);
  return causes.length > 0 && muted(`+ means more by an unknown amount: ${causes.join(", and ")}.`);
}

/**
 * @param {View} view
 * @param {Row[]} rows
 */
function usageGrid(view, rows) {
  const nameOf = (/** @type {Row} */ row) => row.description ?? row.recipient;
  const nameCell = (/** @type {Row} */ row) => withRemoval(link(who(nameOf(row)), ["activity"], { ...view, tab: "Usage", recipient: row.recipientId }), row.removed);
  /** @type {({ title: string, value: (row: Row) => unknown, cell?: (row: Row) => unknown, isNumber?: boolean } | undefined)[]} */
  const columns = [
    view.split === "day" ? { title: "Day", value: (row) => row.period } : undefined,
    { title: "Recipient", value: nameOf, cell: nameCell },
    view.split === "table" ? { title: "Table", value: (row) => [row.share, row.schema, row.table].filter(Boolean).join(".") } : undefined,
    { title: "Queries", isNumber: true, value: (row) => row.counts.queries, cell: (row) => count(row.counts.queries) },
    { title: "Rows listed", isNumber: true, value: (row) => row.counts.rowsListed, cell: (row) => rowsListed(row.counts) },
    { title: "Bytes listed", isNumber: true, value: (row) => row.counts.bytesListed, cell: (row) => bytesListed(row.counts) },
    { title: "Downloaded", isNumber: true, value: (row) => row.counts.bytesDownloaded, cell: (row) => bytes(row.counts.bytesDownloaded) },
  ];
  return grid("usage", columns.filter(Boolean), rows);
}

/** @param {View} view */
async function report(view) {
  const query = {
    since: view.month,
    until: monthOf(monthStart(new Date(view.month), 1)),
    interval: view.split === "day" ? "day" : "month",
    byTable: view.split === "table",
    recipient: view.recipient,
  };
  const usage = await admin("POST", "/share-usage", query);
  const gaps = usage.warnings.map((/** @type {{ message: string }} */ warning) => warning.message);
  const incomplete = !usage.complete && notice("warn", h("strong", null, "These numbers may be too low:"), bullets(gaps));
  const toAll = view.recipient && link("Show all recipients", ["activity"], { ...view, tab: "Usage", recipient: "" });
  if (!usage.rows.length) return [incomplete, card(null, empty("No usage in this month", "Recipients' queries and downloads count. The doctor and previews don't.", toAll))];
  const save = async () => {
    const { csv, complete } = await admin("POST", "/share-usage/export", query);
    saveFile(`usage-${view.month}${complete ? "" : "-incomplete"}.csv`, csv);
  };
  const { total } = usage;
  return [
    incomplete,
    stats([["Queries", count(total.queries)], ["Rows listed", rowsListed(total)], ["Bytes listed", bytesListed(total)], ["Downloaded", bytes(total.bytesDownloaded)]]),
    card(`Usage in ${view.month}`, [usageGrid(view, usage.rows), unknownNote(total)], toAll, button("Export CSV", save)),
  ];
}

/** @param {Record<string, string | undefined>} query */
export function usageTab(query) {
  const months = Array.from({ length: MONTHS }, (_, n) => monthStart(new Date(), -n));
  const options = months.map((start) => [monthOf(start), start.toLocaleString("en-US", { month: "long", year: "numeric", timeZone: "UTC" })]);
  const chosen = (/** @type {string[][]} */ among, /** @type {string | undefined} */ wanted) => (among.find(([value]) => value === wanted) ?? among[0])[0];
  const view = { month: chosen(options, query.month), split: chosen(SPLITS, query.split), recipient: query.recipient };
  /** @param {SubmitEvent} event */
  const onsubmit = (event) => {
    event.preventDefault();
    go(route(["activity"], { ...view, tab: "Usage", ...Object.fromEntries(new FormData(/** @type {HTMLFormElement} */ (event.target))) }));
  };
  const filters = h("form.card.stack", { onsubmit }, fields(
    select("Month, in UTC", "month", options, { value: view.month }),
    select("A row for each", "split", SPLITS, { value: view.split }),
    h("button.primary.beside-fields", { type: "submit" }, "Show")));
  return [filters, later(() => report(view))];
}
