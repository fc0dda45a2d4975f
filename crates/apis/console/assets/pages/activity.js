import { admin } from "../api.js";
import { chart } from "../chart.js";
import { fields, input, select } from "../dialog.js";
import { card, empty, go, h, heading, later, link, linkButton, muted, notice, route, stats, tabs } from "../dom.js";
import { bytes, count, duration, inLocalTime, sum, time, who } from "../format.js";
import { grid } from "../grid.js";
import { usageTab, withRemoval } from "./usage.js";

/** The title, the interval of the charts, and its length in minutes. */
const PERIODS = {
  "1h": ["Last hour", "2m", 2],
  today: ["Today", "1h", 60],
  "24h": ["Last 24 hours", "1h", 60],
  "7d": ["Last 7 days", "6h", 360],
  "30d": ["Last 30 days", "1d", 1440],
};
const NO_RECIPIENT = "(no valid credentials)";
const SERIES_MAX = 5;
const FILES_EXACT_MAX = 255;

export const warnings = (response) => (response.warnings ?? []).map(({ message }) => notice("warn", inLocalTime(message)));
const refused = (one) => one.denied + one.throttled + one.failed;
const recipientOf = (one) => (one.recipient?.startsWith("token:") && one.description) || one.recipient || NO_RECIPIENT;
const seriesOf = (one) => `${recipientOf(one)}${one.recipientRemoved ? " (removed)" : ""}`;
const sinceOf = (period) => (period === "today" ? new Date(new Date().setHours(0, 0, 0, 0)).toISOString() : period);
const filterOf = ({ period, share, recipient }) => ({ since: sinceOf(period), share: share?.trim() || undefined, recipient: recipient?.trim() || undefined });

/** Bytes and percentiles of latency over time, for the largest shares or recipients. */
export async function activityCharts(view, { isBrief } = {}) {
  const [, interval, minutes] = PERIODS[view.period];
  const { since, until, summary } = await admin("POST", "/share-activity", { ...filterOf(view), interval });
  const step = minutes * 60_000;
  const first = Math.floor(Date.parse(since) / step) * step;
  const times = Array.from({ length: Math.floor((Date.parse(until) - first) / step) + 1 }, (_, n) => first + n * step);
  const groups = [...Map.groupBy(summary, view.by === "recipient" ? seriesOf : (one) => one.share)];
  groups.sort((a, b) => sum(b[1], (one) => one.bytes) - sum(a[1], (one) => one.bytes));
  if (groups.length > SERIES_MAX) groups.push(["all others", groups.splice(SERIES_MAX).flatMap(([, rows]) => rows)]);
  const series = (value) => groups.map(([name, rows]) => {
    const byTime = Map.groupBy(rows, (one) => Math.floor((Date.parse(one.start) - first) / step));
    return { name, values: times.map((_, n) => (byTime.has(n) ? value(byTime.get(n)) : null)) };
  });
  const percentile = (histogram, percent) => (rows) => {
    const buckets = rows.flatMap((one) => Object.entries(one[histogram] ?? {})).sort(([a], [b]) => a - b);
    let left = (sum(buckets, ([, n]) => n) * percent) / 100;
    return buckets.length ? buckets.find(([, n]) => (left -= n) <= 0)[0] / 1000 : null;
  };
  const plot = (title, value, options) => card(title, chart(`${title} by ${view.by}`, times, series(value), options));
  const latency = plot("Query latency, p99", percentile("queryHistogram", 99), { format: duration });
  const sent = plot("Bytes sent", (rows) => sum(rows, (one) => one.bytes), { isBars: true, format: bytes, base: 1024 });
  if (isBrief) return h("div.columns", null, sent, latency);
  return [
    h("div.columns", null, sent, latency),
    h("div.columns", null,
      plot("Queries", (rows) => sum(rows, (one) => one.queries), { isBars: true, format: count }),
      plot("Query latency, p50", percentile("queryHistogram", 50), { format: duration })),
    h("div.columns", null, [50, 99].map((percent) => plot(`File request time, p${percent}`, percentile("readHistogram", percent), { format: duration }))),
  ];
}

export function activityGrid(rows, options) {
  const number = (title, value, format = count) => ({ title, value, isNumber: true, cell: (one) => (value(one) == null ? muted("–") : format(value(one))) });
  return grid("activity", [
    { title: "Share", value: (one) => one.share, cell: (one) => link(one.share, ["shares", one.share]) },
    { title: "Table", value: (one) => one.table && `${one.schema}.${one.table}`, cell: (one) => (one.table ? `${one.schema}.${one.table}` : muted("listings")) },
    { title: "Recipient", value: seriesOf, cell: (one) => withRemoval(who(recipientOf(one)), one.recipientRemoved) },
    number("Queries", (one) => one.queries),
    number("Files", (one) => one.files, (n) => `${n > FILES_EXACT_MAX ? "≈ " : ""}${count(n)}`),
    number("Bytes", (one) => one.bytes, bytes),
    number("Query p99", (one) => (one.queries ? one.queryLatency.p99Ms : null), duration),
    number("Refused", refused),
    { title: "Last request", value: (one) => one.lastAt, cell: (one) => time(one.lastAt) },
  ], rows.toSorted((a, b) => b.bytes - a.bytes), options);
}

/** `view` is `{ period, by, share, recipient }`. */
export async function activity(view) {
  const [response, charts] = await Promise.all([admin("POST", "/share-activity", filterOf(view)), activityCharts(view)]);
  const rows = response.summary;
  if (!rows.length) return [warnings(response), card(null, empty("No activity in this period", "Recipients' queries and downloads appear here.", linkButton("Open recipients", ["recipients"])))];
  return [
    warnings(response),
    rows.filter((one) => one.advice).map((one) => notice("warn", one.advice)),
    stats([
      ["Queries", count(sum(rows, (one) => one.queries))],
      ["File requests", count(sum(rows, (one) => one.reads))],
      ["Bytes sent", bytes(sum(rows, (one) => one.bytes))],
      ["Refused or failed", count(sum(rows, refused))],
    ]),
    charts,
    card(`${PERIODS[view.period][0]}, by table and recipient`, activityGrid(rows, { exportAs: "activity.csv" })),
  ];
}

function requestsTab(query) {
  const view = { ...query, period: Object.hasOwn(PERIODS, query.period) ? query.period : "24h", by: query.by === "recipient" ? "recipient" : "share" };
  const onsubmit = (event) => {
    event.preventDefault();
    go(route(["activity"], Object.fromEntries(new FormData(event.target))));
  };
  const filters = h("form.card.stack", { onsubmit }, fields(
    select("Period", "period", Object.entries(PERIODS).map(([value, [title]]) => [value, title]), { value: view.period }),
    select("Chart by", "by", [["share", "Share"], ["recipient", "Recipient"]], { value: view.by }),
    input("Share", "share", { value: view.share, placeholder: "All" }),
    input("Recipient", "recipient", { value: view.recipient, placeholder: "All" }),
    h("button.primary.beside-fields", { type: "submit" }, "Show")));
  return [filters, later(() => activity(view))];
}

export const activityPage = (_, query) => [
  heading("Activity", { subtitle: "Who reads what, and how fast, over all nodes. The doctor and your previews are only in the audit log." }),
  tabs({ Requests: () => requestsTab(query), Usage: () => usageTab(query) }, ["activity"], query),
];
