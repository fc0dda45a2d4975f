// What a recipient sees of its tables, its usage and its token.

import { button, checkbox, form } from "./dialog.js";
import { card, empty, facts, fill, h, heading, later, link, muted, notice, stats, tabs } from "./dom.js";
import { bytes, count, sum, time } from "./format.js";
import { grid } from "./grid.js";
import { call, listShares, ofTable } from "./portal-api.js";
import { rowGrid, schemaGrid } from "./rows.js";
import { connectionCode } from "./snippets.js";

const TYPES = { bearer: "Bearer token", oauth: "OAuth2 client", oidc: "Your identity provider" };
const SOON_MS = 14 * 86_400_000;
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
  const ofShare = (share) => card(share.name, [share.comment && h("p.muted", null, share.comment), grid(`tables of ${share.name}`, [
    { title: "Table", value: (one) => `${one.schema}.${one.name}`, cell: (one) => link(`${one.schema}.${one.name}`, [one.share, one.schema, one.name]) },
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

function token(account, onIssued) {
  const rotate = () => form("Rotate token", [
    h("p", null, "You get a new profile, which expires no later than this one. The old one works for one more day."),
    checkbox("End the old one now", "immediately", { hint: "If somebody else may have it." }),
  ], "Rotate", async (data) => onIssued(await call("portal/api/rotate", { immediately: data.has("immediately") })));
  return card("Your token", [
    facts([["Type", TYPES[account.type]], ["Expires", time(account.expiresAt)], ["Endpoint", `${account.endpoint}/_delta-sharing/v1`]]),
    !account.mayRotate && muted("Ask the provider if you need a new one."),
  ], account.mayRotate && button("Rotate token", rotate));
}

export function homePage(account, query, onIssued) {
  const endsSoon = Date.parse(account.expiresAt) - Date.now() < SOON_MS;
  return [
    heading("Shared with you", { subtitle: account.expiresAt ? ["Your token expires on ", time(account.expiresAt), "."] : "Your token does not expire." }),
    account.replaced ? notice("warn", "This token was rotated. Switch to the new profile.") : endsSoon && notice("warn", "Your token expires soon. Ask the provider for a new one."),
    tabs({ Tables: tables, ...(account.type !== "oidc" && { Usage: usage }), Token: () => token(account, onIssued) }, [], query),
  ];
}

export async function tablePage(account, [share, schema = "", name = ""], query) {
  const table = { share, schema, name };
  const details = ofTable(table, "details");
  const summary = ({ description, version, timestamp, history }) => [
    description && h("p", null, description),
    h("p.muted", null, `Version ${version}`, timestamp != null && [", updated ", time(timestamp)], history ? ". Earlier versions are shared too." : "."),
  ];
  // Iceberg clients read some tables that have no details in Delta's form.
  return [heading(name, { crumbs: [link("All tables", []), `${share}.${schema}`] }), later(() => details.then(summary)), tabs({
    Connect: () => card(null, connectionCode(table, account)),
    Columns: async () => schemaGrid(JSON.parse((await details).schemaString).fields),
    "Sample rows": async () => card(null, rowGrid(await ofTable(table, "sample"))),
  }, [share, schema, name], query)];
}
