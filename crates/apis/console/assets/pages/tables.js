import { admin, catalog } from "../api.js";
import { catalogPath, deltaTable, findTable, folderUrl, formatOf, icebergTable, isDelta, isNamed, keyOf, namedTableAt, segmentsOf, sourceOf, splitUrl } from "../catalog.js";
import { button, copyable } from "../dialog.js";
import { actions, badge, card, empty, errorNotice, facts, fill, h, heading, later, linkButton, muted, notice, route, row, tabs } from "../dom.js";
import { bytes, count, plural, time } from "../format.js";
import { grid } from "../grid.js";
import { may, mayOpen, mayShare, permissionsOn } from "../permissions.js";
import { rowGrid, schemaGrid } from "../rows.js";
import { inClicks } from "../remedies.js";
import { folderCrumbs, folderPage, shareLinks, sharesByTable, withTree } from "./browser.js";
import { droppedPage } from "./dropped.js";
import { maintenance } from "./maintenance.js";
import { shareTable } from "./share-tables.js";
import { tableAccess } from "./table-access.js";
import { connection } from "./table-connect.js";
import { changeType, dropTable, editDescriptions, undoImport } from "./table-edits.js";
import { mirrorCard } from "./table-mirror.js";
import { registerTable, renameTable } from "./table-names.js";
import { tableReads } from "./table-reads.js";
import { restoreButton } from "./table-restore.js";

/** Commits that the history loads at once. */
const COMMITS = 50;

const currentSchema = (metadata) => metadata.schemas?.find((one) => one["schema-id"] === metadata["current-schema-id"]) ?? metadata.schema;

function icebergSchema(metadata) {
  const spec = metadata["partition-specs"]?.find((one) => one["spec-id"] === metadata["default-spec-id"]);
  return schemaGrid(currentSchema(metadata).fields, (field) => spec?.fields.some((part) => part["source-id"] === field.id));
}

async function history(table) {
  const commits = [];
  const number = (title, name) => ({ title, isNumber: true, value: (commit) => commit[name], cell: (commit) => (commit[name] == null ? muted("–") : count(commit[name])) });
  const version = (commit) => row(h("code", null, commit.version),
    (isDelta(table) ? commit === commits[0] : commit.refs?.includes("main")) && badge("current", "good"),
    commit.refs?.filter((name) => name !== "main").map((name) => badge(name, "info")),
    commit.outsideMain && badge("not in main", "warn"));
  const view = grid("commits", [
    { title: isDelta(table) ? "Version" : "Snapshot", value: (commit) => commit.version, cell: version },
    { title: "Time", value: (commit) => commit.committedAt, cell: (commit) => time(commit.committedAt, "–") },
    { title: "Operation", value: (commit) => [commit.operation, commit.engine].join(" "), cell: (commit) => [commit.operation, commit.engine && h("small.below", null, commit.engine)] },
    number("Rows added", "rowsAdded"), number("Rows removed", "rowsRemoved"),
  ], commits, { style: "compact", ifEmpty: empty("No commits", "Nothing was written to this table yet.") });
  const more = h("div");
  const load = async (pageToken) => {
    const page = await admin("POST", "/tables/history", { table: sourceOf(table), limit: COMMITS, pageToken });
    commits.push(...page.commits);
    view.setRows(commits);
    fill(more, page.nextPageToken && row(`The newest ${plural(commits.length, "commit")} are loaded.`, button("Load older", () => load(page.nextPageToken)))).hidden = !page.nextPageToken;
  };
  await load();
  return card(null, [view, more]);
}

function clients(description) {
  const verdict = ({ readable }) => (readable ? badge("reads it", "good") : badge(readable === false ? "can't read it" : "may not read it", "warn"));
  return card(null, [
    grid("clients", [
      { title: "Client", cell: ({ client }) => client },
      { title: "When shared", cell: verdict },
      { title: "Reason", cell: ({ reason }) => reason },
    ], description.clients ?? []),
    description.warnings.map((warning) => notice("warn", inClicks(warning, description.diagnostics))),
  ]);
}

const properties = (all = {}) => card("Properties", Object.keys(all).length ? facts(Object.entries(all).sort()) : muted("None are set."));

async function summary(table, uses, mayRead) {
  const [found] = mayRead ? (await admin("POST", "/tables/statistics", { tables: [sourceOf(table)] })).tables : [{}];
  const parts = [
    badge(formatOf(table), "info"),
    !isNamed(table) && badge("not registered"),
    found.rows != null && plural(found.rows, "row"),
    found.files != null && `${bytes(found.bytes)} in ${plural(found.files, "file")}`,
    found.updatedAt && ["Updated ", time(found.updatedAt)],
    uses && ["Shared in ", shareLinks(uses)],
  ];
  return h("div.row.summary", null, parts.filter(Boolean).map((part) => h("span", null, part)));
}

async function viewPage(view, folder) {
  const { metadata } = await catalog("GET", catalogPath(view));
  const can = await permissionsOn({ warehouse: view.warehouse, namespace: view.namespace, view: view.table, uuid: metadata["view-uuid"] });
  const version = metadata.versions.find((one) => one["version-id"] === metadata["current-version-id"]);
  return [
    heading(view.name, { crumbs: folderCrumbs(folder), subtitle: metadata.properties?.comment ?? "A view. It can be shared if it only selects, renames and filters columns of one table.",
      buttons: [can("s3tables:RenameView") && button("Rename", () => renameTable(view)), mayShare() && button("Share", () => shareTable(view), { style: "primary" })] }),
    card("Definition", version.representations.map(({ dialect, sql }) => copyable(`SQL for ${dialect}`, sql))),
    icebergSchema({ ...metadata, "current-schema-id": version["schema-id"] }),
    properties(metadata.properties),
  ];
}

/** What the page shows of a table. Its `version` has the parts that the server compares before a correction. */
function stateOf(metadata, described) {
  if (!metadata && !described) return { columns: [] };
  if (!metadata) return { version: `${described.version}:${described.id}`, columns: JSON.parse(described.schemaString).fields, description: described.description };
  const version = [metadata["current-snapshot-id"] ?? -1, metadata["table-uuid"], metadata["current-schema-id"], metadata["last-updated-ms"]].join(":");
  return { version, columns: currentSchema(metadata).fields, description: metadata.properties?.comment };
}

/** What the user may do with a table, through the catalog or with its files. */
async function rightsTo(table, { bucket, location }) {
  const [can, canFiles] = await Promise.all([
    isNamed(table) ? permissionsOn({ warehouse: table.warehouse, namespace: table.namespace, table: table.table, uuid: table.uuid }) : () => false,
    permissionsOn({ bucket, prefix: location && `${location}/` }),
  ]);
  return {
    can,
    mayRead: can("s3tables:GetTableData") || canFiles("s3:GetObject"),
    mayWrite: isDelta(table) ? canFiles("s3:PutObject") : can("s3tables:UpdateTable"),
    mayDrop: isNamed(table) ? can("s3tables:DeleteTable") : canFiles("s3:DeleteObject"),
    mayRegister: !isNamed(table) && may("s3tables:RegisterTable") && canFiles("s3:PutObject") && canFiles("s3:DeleteObject"),
    maySeeAccess: (isNamed(table) ? can : may)("s3tables:GetTablePolicy"),
    maySeeMaintenance: isNamed(table) ? can("s3tables:GetTableMaintenanceConfiguration") && can("s3tables:GetTableMaintenanceJobStatus") : mayOpen("shares"),
  };
}

async function tablePage(table, query) {
  const url = table.url ?? folderUrl(table);
  const files = splitUrl(url);
  const folder = isNamed(table) ? [table.warehouse, ...table.namespace.split(".")] : [table.bucket, ...table.location.split("/").slice(0, -1)];
  const [{ can, mayRead, mayWrite, mayDrop, mayRegister, maySeeAccess, maySeeMaintenance }, loaded, uses] = await Promise.all([
    rightsTo(table, files),
    !isDelta(table) && catalog("GET", catalogPath(table)),
    sharesByTable().then((all) => all.get(keyOf(table))),
  ]);
  const described = (mayRead || isDelta(table)) && admin("POST", "/tables/describe", sourceOf(table));
  // A table of the catalog keeps its page if it can't be shared as it is, or has no log yet.
  const description = await (isNamed(table) ? Promise.resolve(described).catch(() => null) : described) || null;
  const shown = { table, uses: uses ?? [], ...stateOf(loaded.metadata, description) };
  const mayEdit = mayWrite && Boolean(shown.version);
  const append = isNamed(table) ? { format: isDelta(table) ? "named-delta" : "iceberg", bucket: table.warehouse, namespace: table.namespace, name: table.table }
    : { format: "delta", bucket: table.bucket, name: table.location };
  const parts = {
    Schema: async () => [
      mayEdit && actions(button("Edit descriptions", () => editDescriptions(shown)), button("Change a type", () => changeType(shown))),
      loaded ? icebergSchema(loaded.metadata) : await described.then(({ partitionColumns }) => schemaGrid(shown.columns, (field) => partitionColumns.includes(field.name))),
    ],
    Preview: mayRead && (async () => card(null, rowGrid(await admin("POST", "/tables/preview", sourceOf(table)), { exportAs: `${table.name}-preview.csv` }))),
    History: mayRead && (async () => [
      actions(restoreButton("Restore", table), mayEdit && button("Undo last import", () => undoImport(shown))),
      await history(table),
    ]),
    Connect: mayRead && isNamed(table) && (() => connection(table)),
    Access: maySeeAccess && (() => tableAccess(table, can, mayRegister)),
    Reads: mayOpen("audit") && (() => tableReads(table, shown.columns, query)),
    Details: () => [
      card(null, facts([["Location", url], ["ID", table.uuid], ["Version", description?.version], ["Format version", loaded.metadata?.["format-version"]], ["Features", description?.features.join(", ")]])),
      properties(loaded ? loaded.metadata.properties : description?.properties),
    ],
    Clients: mayRead && (mayShare() || mayOpen("shares")) && (async () => clients(await described)),
    Maintenance: maySeeMaintenance && (() => maintenance(table, shown.uses, can)),
  };
  return withTree(folder, [
    heading(table.name, {
      crumbs: folderCrumbs(folder),
      subtitle: shown.description,
      buttons: [
        mayDrop && button("Drop", () => dropTable(shown), { style: "danger" }),
        can("s3tables:RenameTable") && button("Rename", () => renameTable(table)),
        mayRegister && button("Register", () => registerTable(table)),
        linkButton("Browse files", ["buckets", files.bucket], { prefix: files.location && `${files.location}/` }),
        mayEdit && linkButton("Append a file", ["import"], { ...append, mode: "append" }),
        mayRead && mayShare() && button("Share", () => shareTable(table), { style: "primary" }),
      ],
    }),
    later(() => Promise.all([summary(table, uses, mayRead), mayRead && mirrorCard(files, mayWrite).catch((error) => error.status > 501 && errorNotice(error))])),
    tabs(parts, segmentsOf(table), query),
  ]);
}

export async function tablesPage([kind, ...names], query) {
  if (kind === "dropped") return droppedPage(names[0]);
  if (kind === "delta" && names.length) {
    const table = deltaTable(names[0], names[1] ?? "");
    const named = await namedTableAt(table.bucket, table.location);
    if (!named) return tablePage(table, query);
    location.replace(route(segmentsOf(named), query));
    return heading(named.name);
  }
  if (kind === "in" || names.length < 3) return folderPage(names, query);
  const given = icebergTable(...names);
  if (kind === "view") {
    const folder = [given.warehouse, ...given.namespace.split(".")];
    return withTree(folder, await viewPage({ ...given, isView: true }, folder));
  }
  return tablePage(await findTable(given), query);
}
