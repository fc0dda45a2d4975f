import { admin } from "../api.js";
import { button, fields, input, select, show } from "../dialog.js";
import { badge, card, empty, facts, fill, go, h, heading, later, route, row } from "../dom.js";
import { plural, time, who } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { warnings } from "./activity.js";

const PAGE = 500;
const callerOf = (record) => record.principal ?? record.recipient ?? "anonymous";
const TONES = { success: "good", denied: "bad", failed: "bad", throttled: "warn", unknown: "warn" };
const any = (values) => [["", "Any"], ...values];

const targetOf = (record) => (record.share ? [record.share, record.schema, record.table].filter(Boolean).join(".") : record.resource ?? record.path);

const detailsOf = ({ changes = [], ...record }) => [...Object.entries(record), ...changes.map((change) => ["change", JSON.stringify(change)])];

async function results({ since = "24h", event, ...filters }) {
  const records = [];
  const view = grid("audit records", [
    { title: "Time", value: (record) => record.time, cell: (record) => time(record.time) },
    { title: "Who", value: callerOf, cell: (record) => who(callerOf(record)) },
    { title: "Action", value: (record) => record.action ?? record.method },
    { title: "Target", value: targetOf },
    { title: "Outcome", value: (record) => record.outcome, cell: (record) => badge(record.outcome, TONES[record.outcome]) },
    { title: "Address", value: (record) => record.address },
    actionColumn((record) => button("Details", () => show("Audit record", facts(detailsOf(record)), { isWide: true }))),
  ], records, { exportAs: "audit.csv", ifEmpty: empty("No records", "Widen the period, or remove a filter.") });
  const [notes, more] = [h("div.stack.tight"), h("div")];
  const load = async (pageToken) => {
    const page = await admin("POST", "/audit/search", { ...filters, since, events: event ? [event] : [], limit: PAGE, pageToken });
    records.push(...page.records);
    view.setRows(records);
    fill(notes, warnings(page)).hidden = !page.warnings?.length;
    fill(more, page.nextPageToken && row(`The newest ${plural(records.length, "record")} are loaded.`, button("Load older", () => load(page.nextPageToken))));
    more.hidden = !page.nextPageToken;
  };
  await load();
  return [notes, card(null, [view, more])];
}

export function auditPage(_, query) {
  const onsubmit = (event) => {
    event.preventDefault();
    go(route(["audit"], Object.fromEntries(new FormData(event.target))));
  };
  const text = (label, name) => input(label, name, { value: query[name], placeholder: "Any" });
  const filters = h("form.card.stack", { onsubmit }, fields(
    input("Since", "since", { value: query.since ?? "24h", placeholder: "7d or 2026-01-31" }),
    select("Event", "event", any(["admin", "login", "query", "metadata", "read", "access", "lifecycle"]), { value: query.event }),
    select("Outcome", "outcome", any(["success", "denied", "throttled", "failed", "aborted", "unknown"]), { value: query.outcome }),
    text("User", "principal"), text("Recipient", "recipient"), text("Share", "share"), text("Table", "table"), text("Address", "address"),
    h("button.primary.beside-fields", { type: "submit" }, "Search")));
  return [heading("Audit log", { subtitle: "Admin changes, logins, denials and recipients' reads, newest first." }), filters, later(() => results(query))];
}
