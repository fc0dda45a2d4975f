import { admin, path, unlessDenied } from "../api.js";
import { formatOf, placeOf, routeOf } from "../catalog.js";
import { button, confirm, form, input, select, show } from "../dialog.js";
import { badge, card, empty, go, h, heading, later, link, muted, notice, route, row, tabs } from "../dom.js";
import { plural, sum, time } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { inClicks, remedyOf } from "../remedies.js";
import { activity } from "./activity.js";
import { invite, recipientStatus, revokeGrant } from "./recipients.js";
import { addTables, createShare, editOptions } from "./share-tables.js";
import { issueShareToken, tokenGrid } from "./tokens.js";

const FINDINGS = { ok: "good", warning: "warn", failed: "bad" };

async function shareList() {
  const { shares } = await admin("GET", "/shares");
  return [
    heading("Shares", { subtitle: "Sets of tables that recipients read through Delta Sharing.", buttons: button("Create share", createShare, { style: "primary" }) }),
    card(null, grid("shares", [
      { title: "Name", value: (share) => share.name, cell: (share) => link(share.name, ["shares", share.name]) },
      { title: "Description", value: (share) => share.description },
      { title: "Tables", isNumber: true, value: (share) => sum(share.schemas ?? [], (schema) => schema.tables?.length) },
      { title: "Changed", value: (share) => share.updatedAt, cell: (share) => time(share.updatedAt) },
    ], shares, { ifEmpty: empty("No shares yet", "Create a share to let others read tables without copying them.", button("Create share", createShare)) })),
  ];
}

function terms({ options = {}, closed, removed, discovered }) {
  const history = options.startVersion ? `history from version ${options.startVersion}` : "full history";
  return [
    row(
      closed && badge("closed", "bad"),
      removed && badge("dropped", "bad"),
      options.history ? badge(history, "warn") : badge("current version"),
      options.rewrite && badge("plain Parquet"),
      options.selfContained && badge("self-contained files"),
      options.directoryAccess && badge("directory access", "warn"),
      options.byName && badge("by name"),
      options.deleteProtection && badge("delete protection"),
      discovered && badge("discovered")),
    [closed, options.columns && `Columns: ${options.columns.join(", ")}`, options.excludeColumns && `Excluded columns: ${options.excludeColumns.join(", ")}`,
      options.masks && `Masks: ${Object.entries(options.masks).map((mask) => mask.join("=")).join(", ")}`,
      options.rowFilter && `Rows: ${options.rowFilter}`, options.partitionFilter && `Partitions: ${options.partitionFilter}`]
      .map((text) => text && h("p.muted", null, text)),
  ];
}

function contents(share) {
  const schemas = share.schemas ?? [];
  const rows = schemas.flatMap(({ name: schema, tables = [], volumes = [] }) =>
    [...tables.map((table) => ({ schema, table })), ...volumes.map((table) => ({ schema, table, isVolume: true }))]);
  const nameOf = ({ schema, table }) => `${schema}.${table.name}`;
  const sourceOf = ({ table, isVolume }) => (isVolume ? `s3://${table.bucket}/${table.location}` : placeOf(table));
  const remove = (one) => () => confirm(`Remove ${nameOf(one)}?`, "Recipients lose access within a second. The data itself stays.", "Remove", async () => {
    await admin("PATCH", path`/shares/${share.name}`, { remove: [`${one.schema}/${one.table.name}`] });
    go();
  });
  const sources = schemas.filter(({ source }) => source).map(({ name, source, skipped = [] }) => notice("",
    `New tables of ${source.delta ?? `${source.iceberg.warehouse}.${source.iceberg.namespace}`} join the schema ${name} by themselves.`,
    skipped.map((table) => h("p", null, `Skipped ${table.name}: ${inClicks(table.reason, share.diagnostics)}`))));
  return card("Tables", [sources, grid("shared tables", [
    { title: "Name", value: nameOf, cell: (one) => (one.isVolume ? nameOf(one) : h("a", { href: routeOf(one.table) }, nameOf(one))) },
    { title: "Format", value: (one) => (one.isVolume ? "Volume" : formatOf(one.table)) },
    { title: "Source", value: sourceOf },
    { title: "Recipients get", cell: (one) => (one.isVolume ? badge("every file", "warn") : terms(one.table)) },
    actionColumn((one) => [
      !one.isVolume && button("Options", () => editOptions(share.name, one.schema, one.table, share.diagnostics), { subject: nameOf(one) }),
      button("Remove", remove(one), { style: "danger", subject: nameOf(one) }),
    ]),
  ], rows, { ifEmpty: empty("No tables", "Recipients see an empty share.", button("Add tables", () => addTables(share))) })], button("Add tables", () => addTables(share)));
}

async function access(name) {
  const [{ tokens }, { recipients }] = await Promise.all([admin("GET", path`/shares/${name}/tokens`), unlessDenied(admin("GET", "/recipients"), { recipients: [] })]);
  const { true: granted = [], false: others = [] } = Object.groupBy(recipients, (recipient) => recipient.shares?.includes(name) ?? false);
  const grant = () => form(`Grant ${name}`, select("Recipient", "recipient", others.map((recipient) => recipient.name)), "Grant", async (data) => {
    await admin("POST", path`/recipients/${data.get("recipient")}/grant`, { shares: [name] });
    go();
  });
  return [
    card("Profiles for this share alone", tokenGrid(tokens.filter((token) => !token.recipient), { share: name })),
    card("Recipients", grid("recipients", [
      { title: "Name", value: (recipient) => recipient.name, cell: (recipient) => link(recipient.name, ["recipients", recipient.name]) },
      { title: "Status", cell: recipientStatus },
      { title: "Last used", value: (recipient) => recipient.lastUsedAt, cell: (recipient) => time(recipient.lastUsedAt) },
      actionColumn((recipient) => button("Revoke", () => revokeGrant(recipient.name, name), { style: "danger", subject: recipient.name })),
    ], granted, { ifEmpty: empty("Not granted to any recipient", [link("Recipients", ["recipients"]), " can have several shares, OAuth2, address ranges and limits."], button("Invite recipient", () => invite(name))) }),
    others.length > 0 && button("Grant to recipient", grant)),
  ];
}

function runDoctor(name) {
  const report = async () => {
    const { findings } = await admin("POST", path`/shares/${name}/doctor`, {});
    const counted = (result) => findings.filter((finding) => finding.result === result).length;
    const rank = (finding) => ["failed", "warning", "skipped", "ok"].indexOf(finding.result);
    const tone = counted("failed") ? "bad" : counted("warning") ? "warn" : "good";
    return [
      notice(tone, `${counted("failed")} failed, ${plural(counted("warning"), "warning")}, ${counted("ok")} passed.`),
      grid("findings", [
        { title: "Result", value: (finding) => finding.result, cell: (finding) => badge(finding.result, FINDINGS[finding.result]) },
        { title: "Check", value: (finding) => `${finding.check} ${finding.subject}`, cell: (finding) => [finding.check, h("br"), muted(finding.subject)] },
        { title: "Finding", value: (finding) => finding.message, cell: (finding) => [finding.message, finding.remedy && h("p.muted", null, `Fix: ${remedyOf(finding)}`)] },
      ], findings.toSorted((a, b) => rank(a) - rank(b)), { pageSize: 20 }),
    ];
  };
  show(`Doctor: ${name}`, [muted("The server reads the share as a recipient would. Run lakeport share doctor to check from outside."), later(report)], { isWide: true });
}

async function sharePage(asked, query) {
  const share = await admin("GET", path`/shares/${asked}`);
  const { name } = share;
  const describe = () => form(`Edit ${name}`, input("Description", "description", { value: share.description }), "Save", async (data) => {
    await admin("PATCH", path`/shares/${name}`, { description: data.get("description") });
    go();
  });
  const remove = () => confirm(`Delete ${name}?`, "All recipients lose access within a second, and its profiles are revoked. The tables stay.", "Delete", async () => {
    await admin("DELETE", path`/shares/${name}`);
    go(route(["shares"]));
  });
  const buttons = [
    button("Edit", describe),
    button("Delete", remove, { style: "danger" }),
    button("Run doctor", () => runDoctor(name)),
    button("Issue profile", () => issueShareToken(name)),
    button("Invite recipient", () => invite(name), { style: "primary" }),
  ];
  const warnings = (share.warnings ?? []).map((text) => notice("warn", inClicks(text, share.diagnostics)));
  const parts = { Tables: () => contents(share), Access: () => access(name), Activity: () => activity({ period: "7d", by: "recipient", share: name }) };
  return [heading(name, { crumbs: link("Shares", ["shares"]), subtitle: share.description, buttons }), ...warnings, tabs(parts, ["shares", name], query)];
}

export const sharesPage = ([name], query) => (name ? sharePage(name, query) : shareList());
