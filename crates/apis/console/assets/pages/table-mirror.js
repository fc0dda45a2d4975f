// The mirror of a table, and the mirrored tables that need an operator.

import { admin, path } from "../api.js";
import { button, confirm } from "../dialog.js";
import { badge, card, facts, go, h, link, muted } from "../dom.js";
import { duration, time } from "../format.js";
import { grid } from "../grid.js";

/** @typedef {{ code: string, message: string, remedy: string }} MirrorError */
/** @typedef {{ bucket: string, folder: string, name?: string, format: string, source: string, state: string, lagSeconds?: number, error?: MirrorError, host: string, reportedAt: string }} Mirrored */

/**
 * The tone and the meaning of each state.
 * @type {Record<string, [string, string] | undefined>}
 */
const STATES = {
  current: ["good", ""],
  copying: ["info", "It is catching up with its source."],
  retrying: ["warn", "Its last round failed."],
  idle: ["", "A single run has copied it, and no process follows it."],
  lagging: ["warn", "It is far behind its source."],
  failing: ["bad", "Its rounds keep failing."],
  stopped: ["bad", "It can't be mirrored any further."],
  gone: ["bad", "The process that followed it has exited or is silent. Start it again."],
};

/** @param {Mirrored} table */
const stateBadge = ({ state }) => badge(state, STATES[state]?.[0]);

/** @param {Mirrored} table */
function lagOf({ lagSeconds }) {
  if (lagSeconds == null) return muted("Unknown");
  return lagSeconds ? duration(lagSeconds * 1000) : "None";
}

/** @param {Mirrored} table */
function endMonitoring({ bucket, folder }) {
  return confirm("End the monitoring of this mirror?", "The table stays as it is, and no alert tells any more that it is behind its source.", "End monitoring",
    () => admin("POST", path`/mirrors/${bucket}/end`, { folder }).then(() => go()));
}

/**
 * The card of a table's page, if the table is mirrored.
 * @param {{ bucket: string, location: string }} files
 * @param {boolean} mayWrite
 */
export async function mirrorCard({ bucket, location }, mayWrite) {
  /** @type {{ tables: Mirrored[] }} */
  const { tables: [table] } = await admin("POST", "/tables/mirrored", { bucket, folder: location, exact: true });
  if (!table) return false;
  const isAbandoned = ["idle", "failing", "stopped", "gone"].includes(table.state);
  return card("Mirror", facts([
    ["State", [stateBadge(table), " ", STATES[table.state]?.[1]]],
    ["Source", table.source],
    ["Lag", lagOf(table)],
    ["Error", table.error?.message],
    ["Remedy", table.error?.remedy || null],
    ["Last report", [time(table.reportedAt), table.host && ` from ${table.host}`]],
  ]), mayWrite && isAbandoned && button("End monitoring", () => endMonitoring(table)));
}

/** @param {Mirrored} table */
function tableLink({ bucket, folder, name, format }) {
  const text = name ?? `${bucket}/${folder}`;
  if (format === "delta") return link(text, ["tables", "delta", bucket, folder]);
  return name ? link(text, ["tables", "table", ...name.split("/")]) : text;
}

/** The card below the health of the store. It lists the first 1,000 tables. */
export async function staleMirrorsCard() {
  /** @type {{ tables: Mirrored[] }} */
  const { tables } = await admin("POST", "/tables/mirrored", { stale: true });
  return tables.length > 0 && card("Mirrors that need attention", grid("mirrors", [
    { title: "Table", value: (/** @type {Mirrored} */ one) => one.name ?? `${one.bucket}/${one.folder}`, cell: (/** @type {Mirrored} */ one) => [tableLink(one), h("small.below", null, one.source)] },
    { title: "State", value: (/** @type {Mirrored} */ one) => one.state, cell: stateBadge },
    { title: "Lag", isNumber: true, value: (/** @type {Mirrored} */ one) => one.lagSeconds, cell: lagOf },
    { title: "Cause", value: (/** @type {Mirrored} */ one) => (one.state !== "gone" && one.error?.message) || STATES[one.state]?.[1] },
  ], tables, /** @type {object} */ ({ pageSize: 5, style: "wrapped" })));
}
