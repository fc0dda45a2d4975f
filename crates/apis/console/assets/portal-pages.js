// What a recipient sees of its tables, its usage and its token.

import { button, checkbox, confirm, form } from "./dialog.js";
import { badge, card, empty, facts, fill, h, heading, later, link, muted, notice, row, saveFile, stats, tabs } from "./dom.js";
import { bytes, count, plural, sum, time } from "./format.js";
import { grid } from "./grid.js";
import { call, download, listShares, ofTable, shareStatus } from "./portal-api.js";
import { rowGrid, typeName } from "./rows.js";
import { connectionCode } from "./snippets.js";

const TYPES = { bearer: "Bearer token", oauth: "OAuth2 client", oidc: "Your identity provider" };
const SOON_MS = 14 * 86_400_000;
const MASKS = {
  null: () => "always empty",
  constant: () => "replaced by a constant",
  redact: () => "letters and digits are replaced",
  first: (n) => `only the first ${n} characters are real`,
  last: (n) => `only the last ${n} characters are real`,
  hash: () => "replaced by a hash",
  month: () => "rounded down to the month",
  year: () => "rounded down to the year",
};
/** By state: the words of its badge, its tone, and what it means. */
const STATES = {
  open: ["Available", "good"],
  closed: ["Unavailable", "bad", "This table can't be read. Ask the provider to open it again."],
  stale: ["Not up to date", "warn", "This table may lack the provider's latest changes."],
  changed: ["Columns changed", "warn"],
};
const stateOf = ({ state } = {}) => STATES[state] ?? STATES.open;
const stateBadge = (status) => badge(...stateOf(status).slice(0, 2));
const unknownState = (error) => notice("warn", `The state is not known: ${error.message}`);
const providerNotice = ({ notice: sent }) => sent && notice("", h("strong", null, "Notice from the provider, ", time(sent.timestamp)), h("p.value", null, sent.text));
const fullName = ({ share, schema, name }) => `${share}.${schema}.${name}`;

async function tables() {
  const shares = await listShares();
  // One request at a time, and only for rows that are still shown: a recipient has rate limits.
  let queue = new Promise((resolve) => setTimeout(resolve));
  const detail = (render) => (table) => {
    const cell = h("span", { "aria-busy": "true" }, muted("…"));
    queue = queue.then(async () => {
      if (!cell.isConnected) return;
      table.details ??= await ofTable(table, "details").catch((error) => ({ description: muted(`Not readable now: ${error.message}`) }));
      fill(cell, render(table.details)).removeAttribute("aria-busy");
    });
    return cell;
  };
  const stateColumn = ({ error, tables: listed }) => {
    const byName = new Map(listed.map((one) => [`${one.schema}.${one.name}`, one]));
    const status = (one) => byName.get(`${one.schema}.${one.name}`);
    return { title: "State", value: (one) => (error ? "Unknown" : stateOf(status(one))[0]), cell: (one) => (error ? muted("Unknown") : stateBadge(status(one))) };
  };
  const ofShare = (share) => card(share.name, [share.comment && h("p.muted", null, share.comment), providerNotice(share.status), grid(`tables of ${share.name}`, [
    { title: "Table", value: (one) => `${one.schema}.${one.name}`, cell: (one) => link(`${one.schema}.${one.name}`, [one.share, one.schema, one.name]) },
    stateColumn(share.status),
    { title: "Description", cell: detail(({ description }) => description ?? muted("–")) },
    { title: "Updated", cell: detail(({ timestamp }) => time(timestamp, "–")) },
  ], share.tables, { pageSize: 20, ifEmpty: empty("No tables", "The provider has not added any yet.") })]);
  return shares.length ? shares.map(ofShare) : card(null, empty("Nothing is shared with you yet", "Ask the provider to grant you a share."));
}

async function usage() {
  const { tables: rows, complete } = await call("portal/api/usage");
  return [
    !complete && notice("warn", "Some requests were not recorded, so these figures may be too low."),
    stats([["Queries", count(sum(rows, (one) => one.queries))], ["Downloaded", bytes(sum(rows, (one) => one.bytes))]]),
    card("Last 7 days", grid("usage", [
      { title: "Table", value: fullName },
      { title: "Queries", isNumber: true, value: (one) => one.queries },
      { title: "Downloaded", isNumber: true, value: (one) => one.bytes, cell: (one) => bytes(one.bytes) },
      { title: "Last request", value: (one) => one.lastAt, cell: (one) => time(one.lastAt) },
    ], rows, { ifEmpty: empty("No reads yet", "Your queries and downloads appear here.") })),
  ];
}

function token(account, { rotate, endOverlap }) {
  const ask = () => form("Rotate token", [
    h("p", null, account.replaced
      ? "You get a new profile. The unused one of the last rotation stops working, and this one ends when it would have."
      : "You get a new profile, which expires no later than this one. The old one works for one more day."),
    checkbox("End the old one now", "immediately", { hint: "If somebody else may have it." }),
  ], "Rotate", (data) => rotate(data.has("immediately")));
  const end = () => confirm("End the previous token?", "Whatever still uses it stops working, for good.", "End it", endOverlap);
  return card("Your token", [
    facts([
      ["Type", TYPES[account.type]],
      ["Expires", time(account.expiresAt)],
      ["Previous token works until", account.previousExpiresAt && time(account.previousExpiresAt)],
      ["Endpoint", `${account.endpoint}/_delta-sharing/v1`],
    ]),
    !account.mayRotate && muted("Ask the provider if you need a new one."),
  ], account.mayEndOverlap && account.previousExpiresAt && button("End the previous token", end, { style: "danger" }), account.mayRotate && button("Rotate token", ask));
}

function tokenAdvice({ awaitsLink, replaced, mayRotate, expiresAt }) {
  if (awaitsLink) return "The provider has made a link to a new profile. Download it from that link, or ask the provider for the link.";
  if (replaced) return `This token was rotated. Switch to the new profile${mayRotate ? ", or rotate again under Token if you did not get it" : ""}.`;
  return Date.parse(expiresAt) - Date.now() < SOON_MS && "Your token expires soon. Ask the provider for a new one.";
}

export function homePage(account, query, tokenActions) {
  const advice = tokenAdvice(account);
  return [
    heading("Shared with you", { subtitle: account.expiresAt ? ["Your token expires on ", time(account.expiresAt), "."] : "Your token does not expire." }),
    advice && notice("warn", advice),
    tabs({ Tables: tables, ...(account.type !== "oidc" && { Usage: usage }), Token: () => token(account, tokenActions) }, [], query),
  ];
}

function columnChanges({ columnChanges: changes = [] }) {
  const names = (list = []) => list.join(", ") || null;
  return changes.length > 0 && card("Changes of columns", grid("changes of columns", [
    { title: "When", value: (one) => one.timestamp, cell: (one) => time(one.timestamp) },
    { title: "Added", value: (one) => names(one.added) },
    { title: "Removed", value: (one) => names(one.removed) },
    ...(changes.some((one) => one.unnamed) ? [{ title: "Also added or removed", value: (one) => (one.unnamed ? plural(one.unnamed, "column") : null) }] : []),
  ], changes, { style: "compact", pageSize: 5 }));
}

function tableState(status) {
  if (status.error) return unknownState(status.error);
  const [, tone, meaning] = stateOf(status);
  const since = status.since != null && muted("since ", time(status.since));
  return [row(stateBadge(status), since), meaning && notice(tone, meaning), columnChanges(status)];
}

function maskText(mask) {
  const [kind, argument] = mask.split(":");
  return MASKS[kind]?.(argument) ?? "changed";
}

function columns({ schemaString, masks = [] }) {
  const isMasked = (field) => masks.some(({ column }) => column === field.name);
  return card(null, grid("columns", [
    { title: "Column", value: (field) => field.name, cell: (field) => row(field.name, isMasked(field) && badge("masked", "warn")) },
    { title: "Type", value: (field) => typeName(field.type), cell: (field) => h("code", null, typeName(field.type)) },
    { title: "Nullable", value: (field) => (field.nullable ? "Yes" : "No") },
    { title: "Description", value: (field) => field.metadata?.comment },
  ], JSON.parse(schemaString).fields, { style: "compact" }));
}

async function sample(table, { masks = [] }) {
  const rows = await ofTable(table, "sample");
  const title = (name) => (masks.some(({ column }) => column === name) ? `${name} (masked)` : name);
  return card(null, rowGrid({ ...rows, columns: rows.columns.map(title) }));
}

function downloads(table) {
  const save = (format) => async () => saveFile(`${table.name}.${format}`, await download(table, format));
  return card(null, [
    h("p", null, "Get all your rows of this table as one file, of up to a million rows and 64 MiB. A larger table needs one of the clients under Connect."),
    row(button("Download CSV", save("csv"), { style: "primary" }), button("Download Parquet", save("parquet"))),
    muted("Parquet keeps every value and type. In CSV, text gets an apostrophe before a =, +, - or @ that could begin a cell, so that no spreadsheet runs it. ",
      "Import the file into Excel with Data, From Text/CSV to keep leading zeros and long numbers."),
  ]);
}

export async function tablePage(account, [share, schema = "", name = ""], query) {
  const table = { share, schema, name };
  const [details, status] = [ofTable(table, "details"), ofTable(table, "status").catch((error) => ({ error }))];
  const summary = ({ description, version, timestamp, history, masks = [] }) => [
    description && h("p", null, description),
    h("p.muted", null, `Version ${version}`, timestamp != null && [", updated ", time(timestamp)], history ? ". Earlier versions are shared too." : "."),
    masks.length > 0 && notice("warn", `The provider masks these columns: ${masks.map(({ field, mask }) => `${field} (${maskText(mask)})`).join(", ")}.`),
  ];
  // Iceberg clients read some tables that have no details in Delta's form.
  const described = details.then(summary, async (error) => (await status).state === "closed" ? null : Promise.reject(error));
  const state = later(async () => [providerNotice(await shareStatus(share)), tableState(await status)]);
  return [heading(name, { crumbs: [link("All tables", []), `${share}.${schema}`] }), state, later(() => described), tabs({
    Connect: () => card(null, connectionCode(table, account)),
    Columns: async () => columns(await details),
    "Sample rows": async () => sample(table, await details),
    Download: () => downloads(table),
  }, [share, schema, name], query)];
}
