import { admin, path } from "../api.js";
import { formatOf, placeOf, routeOf } from "../catalog.js";
import { change, otherWarnings, shareBasis } from "../changes.js";
import { retentionNotice } from "../consequences.js";
import { button, confirm, form, input, select, show } from "../dialog.js";
import { badge, card, empty, facts, fill, go, h, heading, link, live, muted, notice, route, row, tabs } from "../dom.js";
import { plural, sum, time } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { may, mayOpen, permissionsOn, sharing } from "../permissions.js";
import { inClicks, remedyOf } from "../remedies.js";
import { activity } from "./activity.js";
import { grantShare, invite, listRecipients, recipientStatus, revokeGrant } from "./recipients.js";
import { selectionOf } from "./share-rules.js";
import { emptySchemas, sourcesCard } from "./share-sources.js";
import { columnChangesCard, conditionsCard, noticeCard, reattachButton, removeTable, stateColumn, statesColumn, updateShare as update } from "./share-states.js";
import { addTables, createShare, editOptions, editRule, maskLines } from "./share-tables.js";
import { issueShareToken, tokenGrid } from "./tokens.js";

const FINDINGS = { ok: "good", warning: "warn", failed: "bad" };

async function shareList() {
  const { shares } = await admin("GET", "/shares");
  const create = (style) => may(sharing("CreateShare")) && button("Create share", createShare, { style });
  return [
    heading("Shares", { subtitle: "Sets of tables that recipients read through Delta Sharing.", buttons: create("primary") }),
    card(null, grid("shares", [
      { title: "Name", value: (share) => share.name, cell: (share) => link(share.name, ["shares", share.name]) },
      statesColumn,
      { title: "Description", value: (share) => share.description },
      { title: "Tables", isNumber: true, value: (share) => sum(share.schemas ?? [], (schema) => schema.tables?.length) },
      { title: "Changed", value: (share) => share.updatedAt, cell: (share) => time(share.updatedAt) },
    ], shares, { ifEmpty: empty("No shares yet", "Create a share to let others read tables without copying them.", create()) })),
  ];
}

function terms({ options = {}, closed, removed, discovered, view }) {
  const isWhole = !view && !["columns", "excludeColumns", "masks", "rowFilter", "partitionFilter"].some((name) => options[name]);
  const history = options.startVersion ? `history from version ${options.startVersion}` : "full history";
  return [
    row(
      view?.pending && badge("waits for approval", "warn"),
      removed && badge("dropped", "bad"),
      isWhole && !closed && !removed && badge("all rows and columns"),
      options.exempt && badge("exempt", "warn"),
      options.history ? badge(history, "warn") : badge("current version"),
      options.rewrite && badge(options.rewrite === "never" ? "no copies" : "plain Parquet"),
      options.selfContained && badge("self-contained files"),
      options.directoryAccess && badge("directory access", "warn"),
      options.byName && badge("by name"),
      options.deleteProtection && badge("delete protection"),
      discovered && badge("discovered")),
    [view && `View: ${selectionOf(view)}`, options.columns && `Columns: ${options.columns.join(", ")}`, options.excludeColumns && `Excluded columns: ${options.excludeColumns.join(", ")}`,
      options.masks && `Masks: ${maskLines(options.masks).join(", ")}`,
      options.rowFilter && `Rows: ${options.rowFilter}`, options.partitionFilter && `Partitions: ${options.partitionFilter}`]
      .map((text) => text && h("p.muted", null, text)),
  ];
}

function ruleCard(share, mayEdit) {
  const { rule } = share;
  if (!rule) return card("Rule", muted("None. Once a table is restricted, a later one is withheld until you restrict or exempt it."), mayEdit && button("Set a rule", () => editRule(share)));
  const remove = () => confirm("Remove the rule?", "Each table keeps only its own options, and tables that the rule withheld can join.", "Remove", () => update(share, { removeRule: true }));
  const code = (text) => text && h("code.value", null, text);
  return card("Rule", [
    muted("It applies to every table that is not exempt, also to those added later."),
    facts([["Rows", code(rule.rowFilter)], ["Partitions", code(rule.partitionFilter)], ["Masks", maskLines(rule.masks).join(", ")],
      ["Excluded columns", rule.excludeColumns?.join(", ")], ["May be absent", rule.absentColumns?.join(", ")]]),
  ], mayEdit && [button("Edit rule", () => editRule(share)), button("Remove rule", remove, { style: "danger" })]);
}

function withheld(share, mayEdit) {
  const { schemas = [], diagnostics = [] } = share;
  const rows = schemas.flatMap(({ name: schema, skipped = [] }) => skipped.map(({ name: table, reason }) => ({ schema, table, reason, name: `${schema}.${table}` })))
    .filter((one) => one.table !== "*" || !share.tableStates?.some(({ schema, table }) => schema === one.schema && table === "*"));
  const isUnrestricted = (one) => diagnostics.some(({ code, parameters }) => code === "TableWithheld" && parameters.schema === one.schema && parameters.table === one.table);
  const exempt = (one) => () => confirm(`Exempt ${one.name}?`, "Every recipient gets all its rows and columns.", "Exempt",
    () => update(share, { alter: [{ schema: one.schema, name: one.table, options: { exempt: true } }] }));
  const remove = (one) => () => confirm(`Remove ${one.name}?`, "It is no longer offered for this share. The data itself stays.", "Remove",
    () => update(share, { remove: [`${one.schema}/${one.table}`] }));
  return rows.length > 0 && card("Withheld tables", grid("withheld tables", [
    { title: "Name", value: (table) => table.name },
    { title: "Why recipients don't get it", value: (table) => inClicks(table.reason, diagnostics) },
    actionColumn((one) => mayEdit && isUnrestricted(one) && [
      button("Exempt", exempt(one), { subject: one.name }),
      button("Remove", remove(one), { style: "danger", subject: one.name }),
    ]),
  ], rows, { pageSize: 10 }));
}

function contents(share, mayEdit) {
  const add = () => mayEdit && button("Add tables", () => addTables(share));
  const schemas = share.schemas ?? [];
  const rows = schemas.flatMap(({ name: schema, tables = [], volumes = [] }) =>
    [...tables.map((table) => ({ schema, table })), ...volumes.map((table) => ({ schema, table, isVolume: true }))]);
  const nameOf = ({ schema, table }) => `${schema}.${table.name}`;
  const kindOf = ({ table, isVolume }) => (isVolume ? "Volume" : formatOf(table));
  const sourceOf = ({ table, isVolume }) => (isVolume ? `s3://${table.bucket}/${table.location}` : placeOf(table));
  const entryOf = ({ schema, table }) => ({ schema, table: table.name });
  const remove = (one) => () => removeTable(share, entryOf(one), one.isVolume);
  const approve = (one) => () => confirm(`Approve ${nameOf(one)}?`, `Recipients get the view as it was defined when this page was loaded${one.table.view.pending ? `: ${one.table.view.pending}` : ""}.`, "Approve",
    () => update(share, { approveViews: [`${one.schema}/${one.table.name}@${one.table.view.version ?? 0}`] }));
  return card("Tables", [emptySchemas(share, mayEdit), grid("shared tables", [
    { title: "Name", value: nameOf, cell: (one) => (one.isVolume || !mayOpen("tables", "item") ? nameOf(one) : h("a", { href: routeOf(one.table) }, nameOf(one))) },
    stateColumn(share, nameOf),
    { title: "Source", value: (one) => `${sourceOf(one)} ${kindOf(one)}`, cell: (one) => [sourceOf(one), h("small.below", null, kindOf(one))] },
    { title: "Recipients get", cell: (one) => (one.isVolume ? badge("every file", "warn") : terms(one.table)) },
    actionColumn((one) => mayEdit && [
      one.table.view && (one.table.view.pending || one.table.closed) && button("Approve", approve(one), { subject: nameOf(one) }),
      reattachButton(share, entryOf(one)),
      !one.isVolume && button("Options", () => editOptions(share, one.schema, one.table), { subject: nameOf(one) }),
      button("Remove", remove(one), { style: "danger", subject: nameOf(one) }),
    ]),
  ], rows, { ifEmpty: empty("No tables", "Recipients see an empty share.", add()) })], add());
}

const inviteButton = (share, can, style) => can(sharing("GrantShare")) && can(sharing("CreateToken")) && may(sharing("CreateRecipient"), sharing("ListRecipients"))
  && button("Invite recipient", () => invite(share), { style });

async function access(share, can) {
  const { name } = share;
  const [{ tokens }, recipients] = await Promise.all([can(sharing("ListTokens")) ? admin("GET", path`/shares/${name}/tokens`) : {}, listRecipients()]);
  const { true: granted = [], false: others = [] } = Object.groupBy(recipients, (recipient) => recipient.shares?.includes(name) ?? false);
  return [
    tokens && card("Profiles for this share alone", tokenGrid(tokens.filter((token) => !token.recipient), { share }, can)),
    mayOpen("recipients") && card("Recipients", grid("recipients", [
      { title: "Name", value: (recipient) => recipient.name, cell: (recipient) => link(recipient.name, ["recipients", recipient.name]) },
      { title: "Status", cell: recipientStatus },
      { title: "Last used", value: (recipient) => recipient.lastUsedAt, cell: (recipient) => time(recipient.lastUsedAt) },
      actionColumn((recipient) => can(sharing("RevokeShare")) && button("Revoke", () => revokeGrant(recipient, name), { style: "danger", subject: recipient.name })),
    ], granted, { ifEmpty: empty("Not granted to any recipient", [link("Recipients", ["recipients"]), " can have several shares, OAuth2, address ranges and limits."], inviteButton(share, can)) }),
    others.length > 0 && can(sharing("GrantShare")) && button("Grant to recipient", () => grantShare(share, others))),
  ];
}

async function runDoctor({ name, requiredProperties = [] }) {
  const recipients = (await listRecipients()).filter(({ shares }) => shares?.includes(name));
  const isFit = ({ suspended, properties = {} }) => !suspended && requiredProperties.every((property) => Object.hasOwn(properties, property));
  const value = requiredProperties.length ? recipients.find(isFit)?.name : "";
  const reader = select("Run as", null, [["", "A profile for this share alone"], ...recipients.map((one) => one.name)], { value, onchange: () => run() });
  const run = () => fill(report, muted("Checking…")).update();
  const report = live(async () => {
    const { findings } = await admin("POST", path`/shares/${name}/doctor`, { recipient: reader.querySelector("select").value || undefined });
    const counted = (result) => findings.filter((finding) => finding.result === result).length;
    const rank = (finding) => ["failed", "warning", "skipped", "ok"].indexOf(finding.result);
    const tone = counted("failed") ? "bad" : counted("warning") ? "warn" : "good";
    return [
      notice(tone, `${counted("failed")} failed, ${plural(counted("warning"), "warning")}, ${counted("skipped")} skipped, ${counted("ok")} passed.`),
      grid("findings", [
        { title: "Result", value: (finding) => finding.result, cell: (finding) => badge(finding.result, FINDINGS[finding.result]) },
        { title: "Check", value: (finding) => `${finding.check} ${finding.subject}`, cell: (finding) => [finding.check, h("br"), muted(finding.subject)] },
        { title: "Finding", value: (finding) => finding.message, cell: (finding) => [finding.message, finding.remedy && h("p.muted", null, `Fix: ${remedyOf(finding)}`)] },
      ], findings.toSorted((a, b) => rank(a) - rank(b)), { pageSize: 20 }),
    ];
  });
  run();
  show(`Doctor: ${name}`, [muted("The server reads the share as a recipient would. Run lakeport share doctor to check from outside."), recipients.length > 0 && row(reader), report], { isWide: true });
}

async function sharePage(asked, query) {
  const [share, can] = await Promise.all([admin("GET", path`/shares/${asked}`), permissionsOn({ share: asked })]);
  const [{ name }, mayEdit] = [share, can(sharing("UpdateShare"))];
  const describe = () => form(`Edit ${name}`, input("Description", "description", { value: share.description }), "Save", (data) => update(share, { description: data.get("description") }));
  const remove = async () => confirm(`Delete ${name}?`, "All recipients lose access within a second, and its profiles are revoked. The tables stay.", "Delete", async () => {
    await change("DELETE", path`/shares/${name}`, undefined, shareBasis(share));
    go(route(["shares"]));
  }, await retentionNotice(name, "They"));
  const buttons = [
    mayEdit && button("Edit", describe),
    can(sharing("DeleteShare")) && button("Delete", remove, { style: "danger" }),
    can(sharing("CreateToken")) && [button("Run doctor", () => runDoctor(share)), button("Issue profile", () => issueShareToken(share))],
    inviteButton(share, can, "primary"),
  ];
  const warnings = otherWarnings(share).map((text) => notice("warn", inClicks(text, share.diagnostics)));
  const notes = (share.notes ?? []).map((text) => notice("", inClicks(text, share.diagnostics)));
  const parts = {
    Tables: () => [h("div.columns.unstretched", null, ruleCard(share, mayEdit), noticeCard(share, mayEdit)), sourcesCard(share, mayEdit, terms), contents(share, mayEdit), withheld(share, mayEdit), columnChangesCard(share)],
    Access: (can(sharing("ListTokens")) || mayOpen("recipients")) && (() => access(share, can)),
    Activity: can(sharing("GetActivity")) && (() => activity({ period: "7d", by: "recipient", share: name })),
  };
  return [heading(name, { crumbs: link("Shares", ["shares"]), subtitle: share.description, buttons }), ...warnings, ...notes, conditionsCard(share, mayEdit), tabs(parts, ["shares", name], query)];
}

export const sharesPage = ([name], query) => (name ? sharePage(name, query) : shareList());
