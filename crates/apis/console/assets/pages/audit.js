import { ApiError, admin } from "../api.js";
import { differences } from "../changes.js";
import { button, fields, input, select, show } from "../dialog.js";
import { badge, bullets, card, empty, errorNotice, facts, fill, go, h, heading, later, notice, route, row, saveFile, toast } from "../dom.js";
import { localTime, plural, time, who } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { warnings } from "./activity.js";

const PAGE = 500;
const EXPORT_PAGE = 1000;
/** Changes that a row shows. Its details have all. */
const CHANGES_SHOWN = 3;
const TONES = { success: "good", denied: "bad", failed: "bad", throttled: "warn", unknown: "warn" };
const EVENTS = [["admin", "Admin changes"], ["login", "Logins"], ["table", "Users' reads of tables"], ["query", "Recipients' queries"],
  ["metadata", "Recipients' listings"], ["read", "Recipients' downloads"], ["access", "Other refusals"], ["lifecycle", "Lifecycle deletions"]];
const TEXT_FILTERS = [["principal", "User"], ["recipient", "Recipient"], ["share", "Share"], ["table", "Table"], ["column", "Column"], ["address", "Address"], ["text", "Text"]];
const any = (values) => [["", "Any"], ...values];

const callerOf = (record) => record.principal ?? record.tokenDescription ?? record.recipient ?? record.user ?? "anonymous";

function targetOf({ share, schema, table, source, principal, user, resource, path }) {
  if (share) return [share, schema, table].filter(Boolean).join(".");
  // Without a principal, `user` is the caller.
  return source ?? (principal && user) ?? resource ?? path;
}

function changeLines({ changes = [] }) {
  return changes.map(({ object, name, before, after }) => {
    if (!after) return `removed ${object} ${name}`;
    const lines = differences(before, after).join("; ");
    // A change of a lock has no earlier state.
    return `${before || object === "objectLock" ? "" : "added "}${object} ${name}${lines && `: ${lines}`}`;
  });
}

function columnLines({ columns, maskedColumns, withheldColumns }) {
  const lists = [["Columns", columns], ["Masked", maskedColumns], ["Withheld", withheldColumns]];
  return lists.filter(([, names]) => names?.length).map(([label, names]) => `${label}: ${names.join(", ")}`);
}

function actionCell(record) {
  const changes = changeLines(record);
  const lines = [record.detail, record.reason, ...columnLines(record), ...changes.slice(0, CHANGES_SHOWN), changes.length > CHANGES_SHOWN && `and ${plural(changes.length - CHANGES_SHOWN, "more change")}`];
  return [record.action ?? record.method, lines.filter(Boolean).map((text) => h("small.below.clamped", null, text))];
}

function showDetails(record) {
  const { changes = [], ...rest } = record;
  const values = Object.entries(rest).map(([name, value]) => [name, name === "time" ? `${localTime(value)} (${value})` : [value].flat().join(", ")]);
  show("Audit record", [facts(values), changes.length > 0 && [h("strong", null, "Changes"), bullets(changeLines(record)), h("pre", null, JSON.stringify(changes, null, 2))]], { isWide: true });
}

/** The server reads a date as UTC, and the list shows local times. Durations, and times with an offset, are left to the server. */
export function momentOf(text = "") {
  const [, date, clock = "00:00"] = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d(?::\d\d)?))?$/.exec(text.trim()) ?? [];
  if (!date) return text.trim() || undefined;
  const moment = new Date(`${date}T${clock}`);
  if (!localTime(moment).startsWith(date)) throw new ApiError(`there is no time "${text}"`, { remedy: "write 2026-01-31 09:00, 2026-01-31, or a duration before now such as 7d" });
  return moment.toISOString();
}

function queryOf({ since = "24h", until, event, outcome, source, ...given }) {
  const texts = Object.fromEntries(TEXT_FILTERS.map(([name]) => [name, given[name]?.trim() || undefined]));
  if (texts.column && !texts.table && !texts.share && !source) throw new ApiError("a column needs its table", { remedy: "also fill in Table or Share" });
  return { ...texts, since: momentOf(since), until: momentOf(until), events: event ? [event] : [], outcome, source };
}

/** Saves every record that matches, or no file at all. Closing the dialog cancels it. */
async function exportAll(wanted) {
  const status = h("div.stack.tight", { role: "status" }, "Reading the records…");
  const dialog = show("Export CSV", status);
  const [parts, gaps] = [[], new Set()];
  let [nRecords, pageToken] = [0];
  try {
    do {
      const page = await admin("POST", "/audit/export", { ...wanted, limit: EXPORT_PAGE, pageToken });
      if (!dialog.open) return;
      // The browser can keep a blob on disk.
      parts.push(new Blob([page.csv]));
      for (const { message } of page.warnings) gaps.add(message);
      [nRecords, pageToken] = [nRecords + page.records, page.nextPageToken];
      fill(status, `Read ${plural(nRecords, "record")}… Closing this dialog cancels the export.`);
    } while (pageToken);
  } catch (error) {
    return fill(status, errorNotice(error), "No file was saved, because it would be incomplete.");
  }
  saveFile(gaps.size ? "audit-incomplete.csv" : "audit.csv", new Blob(parts));
  if (gaps.size) return fill(status, notice("warn", h("strong", null, `The file has ${plural(nRecords, "record")}, and may lack others:`), bullets([...gaps])));
  dialog.close();
  toast(`Exported all ${plural(nRecords, "record")}.`);
}

async function results(wanted) {
  const records = [];
  const view = grid("audit records", [
    { title: "Time", value: (record) => record.time, cell: (record) => time(record.time) },
    { title: "Outcome", value: (record) => record.outcome, cell: (record) => badge(record.outcome, TONES[record.outcome]) },
    { title: "Who", value: callerOf, cell: (record) => [who(callerOf(record)), ["doctor", "preview"].includes(record.purpose) && [" ", badge(record.purpose)], h("small.below", null, record.address)] },
    { title: "Action", value: (record) => record.action ?? record.method, cell: actionCell },
    { title: "Target", value: targetOf },
    actionColumn((record) => button("Details", () => showDetails(record))),
  ], records, { isSearchable: false, style: "wrapped", ifEmpty: empty("No records", "Widen the period, or remove a filter.") });
  const [notes, total, more] = [h("div.stack.tight"), h("span.muted"), h("div")];
  const gaps = new Map();
  const load = async (pageToken) => {
    const page = await admin("POST", "/audit/search", { ...wanted, limit: PAGE, pageToken });
    records.push(...page.records);
    view.setRows(records);
    for (const warning of page.warnings) gaps.set(warning.message, warning);
    fill(notes, warnings({ warnings: [...gaps.values()] })).hidden = !gaps.size;
    fill(total, page.nextPageToken ? `The newest ${plural(records.length, "record")} are loaded. The export has all.` : plural(records.length, "record"));
    fill(more, page.nextPageToken && button("Load older", () => load(page.nextPageToken))).hidden = !page.nextPageToken;
  };
  await load();
  // The dialog shows the export's progress, so the button does not wait for it.
  const toolbar = h("div.row.toolbar", null, total, row(more, button("Export CSV", () => void exportAll(wanted))));
  return [notes, card(null, [(records.length > 0 || !more.hidden) && toolbar, view])];
}

export function auditPage(_, query) {
  const onsubmit = (event) => {
    event.preventDefault();
    go(route(["audit"], Object.fromEntries(new FormData(event.target))));
  };
  const filters = h("form.card.stack", { onsubmit }, fields(
    input("Since", "since", { value: query.since ?? "24h", placeholder: "7d or 2026-01-31 09:00" }),
    input("Before", "until", { value: query.until, placeholder: "Now" }),
    select("Event", "event", any(EVENTS), { value: query.event }),
    select("Outcome", "outcome", any(["success", "denied", "throttled", "failed", "aborted", "unknown"]), { value: query.outcome }),
    query.source && input("Table, by any name", "source", { value: query.source }),
    TEXT_FILTERS.map(([name, label]) => input(label, name, { value: query[name], placeholder: name === "text" ? "In details or changes" : "Any" })),
    h("button.primary.beside-fields", { type: "submit" }, "Search")));
  const subtitle = `Admin changes, logins, denials and reads, newest first. Times are in your time zone, ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`;
  return [heading("Audit log", { subtitle }), filters, later(() => results(queryOf(query)))];
}
