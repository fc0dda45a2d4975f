import { admin } from "../api.js";
import { card, empty, h, heading, later, link, linkButton, stats } from "../dom.js";
import { bytes, count } from "../format.js";
import { may, mayShare, sharing } from "../permissions.js";
import { activityCharts, activityGrid } from "./activity.js";
import { capacity, healthNotice } from "./cluster.js";
import { staleMirrorsCard } from "./table-mirror.js";

function firstSteps() {
  const step = (title, ...text) => h("li", null, h("strong", null, title), h("p.muted", null, text));
  return card("Share your first table", h("ol.steps", null,
    step("Add a table", "Import a CSV, Excel or Parquet file, or write a Delta or Iceberg table with any engine."),
    step("Create a share", "Pick ", link("tables", ["tables"]), ", and choose their columns, masks and rows."),
    step("Invite a recipient", "Open the ", link("share", ["shares"]), " and send a link. It leads to code for pandas, Spark, Databricks and Power BI.")),
  linkButton("Import a file", ["import"], {}, "primary"));
}

async function recentActivity() {
  const summary = await admin("POST", "/share-activity", { since: "24h" });
  if (!summary.summary.length) return card("Last 24 hours", empty("No reads yet", "Recipients' queries and downloads appear here.", linkButton("Open shares", ["shares"])));
  return [await activityCharts({ period: "24h", by: "share" }, { isBrief: true }), card("Last 24 hours", activityGrid(summary.summary, { pageSize: 10 }))];
}

export async function overviewPage() {
  const info = await admin("GET", "/info");
  const { counts } = info;
  const { free, total } = capacity(info.drives);
  return [
    heading("Overview"),
    healthNotice(info.health),
    info.health.notices && h("p", null, link(`Suggestions and notices (${info.health.notices.length})`, ["cluster"])),
    info.health.reasons.some((reason) => reason.includes("lakeport table mirrors")) && later(staleMirrorsCard),
    stats([
      ["Shares", link(count(counts.shares), ["shares"])],
      ["Shared tables", count(counts.sharedTables)],
      ["Buckets", link(count(counts.buckets), ["buckets"])],
      ["Free space", link(bytes(free), ["cluster"]), `of ${bytes(total)} raw`],
    ]),
    counts.shares ? may(sharing("GetActivity")) && later(recentActivity) : mayShare() && firstSteps(),
  ];
}
