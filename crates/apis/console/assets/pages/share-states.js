// The states of a share's tables, the buttons that carry out their remedies, and what recipients are told.

import { admin, path } from "../api.js";
import { sourceOf } from "../catalog.js";
import { change, otherWarnings, shareBasis } from "../changes.js";
import { retentionNotice } from "../consequences.js";
import { button, confirm, form, textarea } from "../dialog.js";
import { badge, card, go, h, linkButton, muted, row, toast } from "../dom.js";
import { count, plural, time } from "../format.js";
import { grid } from "../grid.js";
import { inClicks } from "../remedies.js";
import { declared, declaredOfSource } from "./share-tables.js";

/** @typedef {{ action: string, text: string, command?: string, change?: { remove?: string[] }, recipient?: string, property?: string }} Remedy */
/** @typedef {{ state: string, cause: string, message: string, recipients?: number, remedies?: Remedy[] }} Condition */
/** @typedef {{ seenAt: string, added?: string[], removed?: string[], withheld?: string[], omitted?: number }} ColumnChange */
/** @typedef {{ schema: string, table: string, state: string, since?: string, conditions?: Condition[], columnChanges?: ColumnChange[] }} TableState */
/** @typedef {{ name: string, source?: object, tables?: { name: string }[], volumes?: { name: string, bucket: string, location: string }[], skipped?: { name: string, reason: string }[] }} Schema */
/** @typedef {{ name: string, notice?: string, noticeSetAt?: string, schemas?: Schema[], tableStates?: TableState[], diagnostics?: object[] }} Share */

/**
 * The gravest first.
 * @type {Record<string, string>}
 */
const TONES = { closed: "bad", unknown: "warn", withheld: "warn", stale: "warn", changed: "info", open: "good" };

/** @type {(entry: { schema: string, table: string }) => string} */
const nameOf = ({ schema, table }) => `${schema}.${table}`;

/**
 * A button in a row of a grid, whose `subject` screen readers add to its text.
 * @type {(text: string, subject: string, action: unknown, style?: string) => HTMLElement}
 */
export const rowButton = (text, subject, action, style = "") => button(text, action, /** @type {object} */ ({ style, subject }));

/** @type {(state: string, recipients?: number) => HTMLElement} */
const stateBadge = (state, recipients) => badge(recipients ? `${state} for ${plural(recipients, "recipient")}` : state, TONES[state]);

/**
 * A grid's column with the state of each row, whose `SCHEMA.TABLE` is `name(row)`.
 * @template Row
 * @param {Share} share
 * @param {(row: Row) => string} name
 */
export function stateColumn({ tableStates = [] }, name) {
  const byName = new Map(tableStates.map((entry) => [nameOf(entry), entry]));
  const value = (/** @type {Row} */ one) => byName.get(name(one))?.state ?? "open";
  return { title: "State", value, cell: (/** @type {Row} */ one) => stateBadge(value(one), byName.get(name(one))?.conditions?.[0]?.recipients) };
}

/**
 * The number of tables in each state but open.
 * @type {(share: Share) => [string, number][]}
 */
function stateCounts({ tableStates = [] }) {
  const byState = Map.groupBy(tableStates.filter(({ state }) => state !== "open"), ({ state }) => state);
  const rank = (/** @type {string} */ state) => Object.keys(TONES).indexOf(state);
  return [...byState].sort(([a], [b]) => rank(a) - rank(b)).map(([state, some]) => [state, some.length]);
}

/** The column of the list of shares. */
export const statesColumn = {
  title: "State",
  value: (/** @type {Share} */ share) => stateCounts(share).map(([state]) => state).join(", ") || "open",
  cell(/** @type {Share} */ share) {
    const counts = stateCounts(share);
    return counts.length > 0 ? row(counts.map(([state, n]) => badge(`${count(n)} ${state}`, TONES[state]))) : stateBadge("open");
  },
};

/** @type {(share: Share, request: object | ((now: Share) => object)) => Promise<void>} */
export const updateShare = (share, request) => change("PATCH", path`/shares/${share.name}`, request, shareBasis(share)).then(() => go());

/**
 * The change that shares what is now in the place of a table, volume or source, with the options that it has.
 * @type {(share: Share, entry: { schema: string, table: string }) => object}
 */
function reattachment(share, { schema, table: name }) {
  const found = share.schemas?.find((one) => one.name === schema);
  const table = found?.tables?.find((one) => one.name === name);
  if (!table && name === "*") return { removeSources: [schema], addSources: [{ schema, source: { ...found?.source, options: declaredOfSource(found) } }] };
  const remove = [`${schema}/${name}`];
  if (table) {
    // The number of a version means nothing in another table.
    const { startVersion, ...options } = declared(table);
    return { remove, add: [{ schema, ...sourceOf(table), options: startVersion ? { ...options, startVersion: "current" } : options }] };
  }
  const volume = found?.volumes?.find((one) => one.name === name);
  return { remove, addVolumes: [{ schema, name, bucket: volume?.bucket, location: volume?.location }] };
}

/**
 * The button for a table or source of which a message says that it can be reattached, although no condition has that remedy.
 * @type {(share: Share, entry: { schema: string, table: string }) => HTMLElement | false}
 */
export function reattachButton(share, entry) {
  const reasons = share.schemas?.find(({ name }) => name === entry.schema)?.skipped?.filter(({ name }) => name !== "*").map(({ reason }) => reason) ?? [];
  const messages = (share.tableStates ?? []).filter((one) => nameOf(one) === nameOf(entry)).flatMap(({ conditions = [] }) => conditions.map(({ message }) => message));
  const isOffered = [...reasons, ...messages, ...otherWarnings(share)].some((text) => text.replaceAll("'", "").includes(`--reattach ${entry.schema}/${entry.table}\``));
  return isOffered && rowButton("Reattach", nameOf(entry), () => updateShare(share, (now) => reattachment(now, entry)));
}

/** @type {(share: Share, entry: { schema: string, table: string }, isVolume?: boolean) => Promise<unknown>} */
export const removeTable = async (share, entry, isVolume) => confirm(`Remove ${nameOf(entry)}?`, "Recipients lose access within a second. The data itself stays.", "Remove",
  () => updateShare(share, { remove: [`${entry.schema}/${entry.table}`] }), !isVolume && await retentionNotice(share.name, "Those of this table"));

/** @type {(share: Share) => unknown} */
const publish = (share) => confirm(`Publish ${share.name}?`, "Recipients get the latest version of every table. A publication can't be taken back.", "Publish",
  () => admin("POST", path`/shares/${share.name}/publish`).then(() => go()));

/** @type {(share: Share, entry: TableState, remedy: Remedy, mayEdit: boolean) => unknown} */
function remedyControl(share, entry, { action, text, command, change: request, recipient }, mayEdit) {
  const purpose = inClicks(text, share.diagnostics).replace(", use the console or the admin API", "");
  if (action === "setProperty") {
    const open = recipient ? linkButton("Set it on the recipient's page", ["recipients", recipient]) : linkButton("Open recipients", ["recipients"]);
    return h("div.remedy", null, open, h("span", null, purpose));
  }
  if (action === "manual" && text.startsWith("Undrop")) return h("div.remedy", null, linkButton("Dropped tables", ["tables", "dropped"]), h("span", null, purpose));
  /** @type {Record<string, [string, () => unknown] | undefined>} */
  const actions = {
    update: request?.remove ? ["Remove", () => removeTable(share, entry)] : request && ["Apply", () => updateShare(share, request)],
    reattach: ["Reattach", () => updateShare(share, (now) => reattachment(now, entry))],
    publish: ["Publish", () => publish(share)],
  };
  const [verb, run] = actions[action] ?? [];
  if (!verb) return h("p", null, purpose, command && [": ", h("code", null, command)]);
  return mayEdit && h("div.remedy", null, rowButton(verb, `${nameOf(entry)}: ${purpose}`, run), h("span", null, purpose));
}

/**
 * The conditions of the share's tables, each with its remedies. The tables that a schema skips have their own card.
 * @param {Share} share
 * @param {boolean} mayEdit
 */
export function conditionsCard(share, mayEdit) {
  const skipped = new Set((share.schemas ?? []).flatMap(({ name: schema, skipped: some = [] }) => some.map(({ name }) => `${schema}.${name}`)));
  const entries = (share.tableStates ?? []).filter((entry) => entry.table === "*" || entry.state !== "withheld" || !skipped.has(nameOf(entry)));
  const rank = (/** @type {Condition} */ { state }) => Object.keys(TONES).indexOf(state);
  const rows = entries.flatMap((entry) => (entry.conditions ?? []).map((condition) => ({ entry, ...condition }))).filter(({ cause }) => cause !== "ColumnsChanged").sort((a, b) => rank(a) - rank(b));
  /** @typedef {(typeof rows)[number]} Row */
  const since = (/** @type {Row} */ { entry, state }) => entry.since && state === entry.state && h("small.below", null, "since ", time(entry.since));
  return rows.length > 0 && card("Needs attention", grid("conditions", [
    { title: "Table", value: (/** @type {Row} */ { entry }) => nameOf(entry) },
    { title: "State", value: (/** @type {Row} */ { state }) => state, cell: (/** @type {Row} */ one) => [stateBadge(one.state, one.recipients), since(one)] },
    { title: "Cause", value: (/** @type {Row} */ { message }) => inClicks(message, share.diagnostics) },
    { title: "Remedy", cell: (/** @type {Row} */ { entry, remedies = [] }) => h("div.stack.tight", null, remedies.map((remedy) => remedyControl(share, entry, remedy, mayEdit))) },
  ], rows, /** @type {object} */ ({ pageSize: 5, style: "wrapped" })));
}

/** @param {Share} share */
export function columnChangesCard({ tableStates = [] }) {
  const rows = tableStates.flatMap((entry) => (entry.columnChanges ?? []).map((one) => ({ name: nameOf(entry), ...one })));
  /** @typedef {(typeof rows)[number]} Row */
  const names = (/** @type {string} */ title, /** @type {"added" | "removed" | "withheld"} */ list) => ({ title, value: (/** @type {Row} */ one) => one[list]?.join(", ") });
  return rows.length > 0 && card("Changed columns", [
    muted("Recipients see these changes too, but of the columns that you withheld only their number."),
    grid("changed columns", [
      { title: "Table", value: (/** @type {Row} */ one) => one.name, cell: (/** @type {Row} */ one) => [one.name, one.omitted && h("small.below", null, `${plural(one.omitted, "more column")} not listed`)] },
      { title: "Noticed", value: (/** @type {Row} */ one) => one.seenAt, cell: (/** @type {Row} */ one) => time(one.seenAt) },
      names("Added", "added"), names("Removed from the table", "removed"), names("Withheld", "withheld"),
    ], rows.toSorted((a, b) => b.seenAt.localeCompare(a.seenAt)), /** @type {object} */ ({ pageSize: 10, style: "compact" })),
  ]);
}

/**
 * @param {Share} share
 * @param {boolean} mayEdit
 */
export function noticeCard(share, mayEdit) {
  function edit() {
    const field = textarea("Notice", "notice", { value: share.notice, rows: 5, required: true, hint: "Every recipient of the share sees it in the portal until you clear it." });
    field.querySelector("textarea").className = "";
    form(`Notice of ${share.name}`, field, "Save", (/** @type {FormData} */ data) => updateShare(share, { notice: String(data.get("notice")).replaceAll("\r", "").trim() }));
  }
  const clear = () => updateShare(share, { notice: "" }).then(() => toast("Notice cleared."));
  if (!share.notice) return card("Notice to recipients", muted("None. Use it to announce a change or an outage."), mayEdit && button("Set a notice", edit));
  return card("Notice to recipients", [h("p.value.announcement", null, share.notice), share.noticeSetAt && muted("Set ", time(share.noticeSetAt))],
    mayEdit && [button("Edit notice", edit), button("Clear notice", clear)]);
}
