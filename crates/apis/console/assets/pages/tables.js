import { admin, catalog, inParallel, path, send } from "../api.js";
import { catalogPath, deltaTable, formatOf, icebergTable, isDelta, keyOf, placeOf } from "../catalog.js";
import { button, copyable } from "../dialog.js";
import { actions, badge, card, empty, facts, h, heading, later, linkButton, muted, notice, row, tabs } from "../dom.js";
import { bytes, count, plural, time } from "../format.js";
import { grid } from "../grid.js";
import { mayOpen, mayShare, permissionsOn } from "../permissions.js";
import { rowGrid, schemaGrid } from "../rows.js";
import { inClicks } from "../remedies.js";
import { folderCrumbs, folderPage, shareLinks, sharesByTable, withTree } from "./browser.js";
import { droppedPage } from "./dropped.js";
import { maintenance } from "./maintenance.js";
import { shareTable } from "./share-tables.js";
import { changeType, dropTable, editDescriptions, undoImport } from "./table-edits.js";
import { restoreButton } from "./table-restore.js";

/** Commits of a Delta table that the history shows. */
const COMMITS = 25;

const currentSchema = (metadata) => metadata.schemas?.find((one) => one["schema-id"] === metadata["current-schema-id"]) ?? metadata.schema;

function icebergSchema(metadata) {
  const spec = metadata["partition-specs"]?.find((one) => one["spec-id"] === metadata["default-spec-id"]);
  return schemaGrid(currentSchema(metadata).fields, (field) => spec?.fields.some((part) => part["source-id"] === field.id));
}

function icebergHistory(metadata) {
  const number = (title, name, format = count) =>
    ({ title, isNumber: true, value: (one) => Number(one.summary?.[name] ?? NaN), cell: (one) => (one.summary?.[name] ? format(Number(one.summary[name])) : muted("–")) });
  const id = (one) => one["snapshot-id"];
  return card(null, grid("snapshots", [
    { title: "Snapshot", value: id, cell: (one) => row(h("code", null, id(one)), id(one) === metadata["current-snapshot-id"] && badge("current", "good")) },
    { title: "Time", value: (one) => one["timestamp-ms"], cell: (one) => time(one["timestamp-ms"]) },
    { title: "Operation", value: (one) => one.summary?.operation },
    number("Rows added", "added-records"), number("Rows", "total-records"), number("Files", "total-data-files"), number("Size", "total-files-size", bytes),
  ], (metadata.snapshots ?? []).toReversed(), { ifEmpty: empty("No snapshots", "Nothing was written to this table yet.") }));
}

/** Writers put `commitInfo` first, or in small commits last, so the beginning of each file is enough. */
async function deltaHistory(table, latest) {
  const commits = Array.from({ length: Math.min(COMMITS, latest + 1) }, (_, n) => ({ version: latest - n }));
  await inParallel(commits, async (commit) => {
    const key = `${table.location && `${table.location}/`}_delta_log/${String(commit.version).padStart(20, "0")}.json`;
    const response = await send("GET", path`/s3/${table.bucket}/${key}`, { headers: { range: "bytes=0-262143" } })
      .catch((error) => (error.status === 404 ? null : Promise.reject(error)));
    commit.modified = response?.headers.get("last-modified");
    const line = (await response?.text())?.split("\n").find((text) => /^\{\s*"commitInfo"/.test(text));
    try {
      commit.info = JSON.parse(line).commitInfo;
    } catch {
      // The commit has none, or it was cut off.
    }
  });
  const when = (commit) => commit.info?.timestamp ?? Date.parse(commit.modified);
  return card(null, [grid("versions", [
    { title: "Version", value: (commit) => commit.version, cell: (commit) => row(commit.version, commit.version === latest && badge("current", "good")) },
    { title: "Time", value: when, cell: (commit) => time(when(commit)) },
    { title: "Operation", value: (commit) => commit.info?.operation },
    { title: "Engine", value: (commit) => commit.info?.engineInfo ?? commit.info?.clientVersion },
  ], commits.filter((commit) => commit.modified)), latest >= COMMITS && muted(`These are the latest ${COMMITS} versions.`)]);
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

async function summary(table, uses) {
  const [found] = (await admin("POST", "/tables/statistics", { tables: [table] })).tables;
  const parts = [
    badge(formatOf(table), "info"),
    found.rows != null && plural(found.rows, "row"),
    found.files != null && `${bytes(found.bytes)} in ${plural(found.files, "file")}`,
    found.updatedAt && ["Updated ", time(found.updatedAt)],
    uses && ["Shared in ", shareLinks(uses)],
  ];
  return h("div.row.summary", null, parts.filter(Boolean).map((part) => h("span", null, part)));
}

async function viewPage(view, folder) {
  const { metadata } = await catalog("GET", catalogPath(view));
  const version = metadata.versions.find((one) => one["version-id"] === metadata["current-version-id"]);
  return [
    heading(view.name, { crumbs: folderCrumbs(folder), subtitle: metadata.properties?.comment ?? "A view. It can be shared if it only selects, renames and filters columns of one table.",
      buttons: mayShare() && button("Share", () => shareTable(view), { style: "primary" }) }),
    card("Definition", version.representations.map(({ dialect, sql }) => copyable(`SQL for ${dialect}`, sql))),
    icebergSchema({ ...metadata, "current-schema-id": version["schema-id"] }),
    properties(metadata.properties),
  ];
}

/** What the page shows of a table. Its `version` has the parts that the server compares before a correction. */
function stateOf(metadata, described) {
  if (!metadata) return { version: `${described.version}:${described.id}`, columns: JSON.parse(described.schemaString).fields, description: described.description };
  const version = [metadata["current-snapshot-id"] ?? -1, metadata["table-uuid"], metadata["current-schema-id"], metadata["last-updated-ms"]].join(":");
  return { version, columns: currentSchema(metadata).fields, description: metadata.properties?.comment };
}

async function tablePage(table, folder, segments, query) {
  const described = admin("POST", "/tables/describe", table);
  // An Iceberg table that can't be shared as it is still has a schema and snapshots.
  const [description, loaded, uses] = await Promise.all([
    isDelta(table) ? described : described.catch(() => null),
    !isDelta(table) && catalog("GET", catalogPath(table)),
    sharesByTable().then((all) => all.get(keyOf(table))),
  ]);
  const place = loaded ? loaded.metadata.location : placeOf(table);
  const [bucket, ...levels] = place.replace(/^\w+:\/\/|\/$/g, "").split("/");
  const target = { format: formatOf(table).toLowerCase(), bucket: folder[0], namespace: table.namespace, name: table.table ?? table.location, mode: "append" };
  const shown = { table, uses: uses ?? [], ...stateOf(loaded.metadata, description) };
  const can = await permissionsOn(loaded ? { warehouse: table.warehouse, namespace: table.namespace, table: table.table, uuid: loaded.metadata["table-uuid"] }
    : { bucket, prefix: table.location && `${table.location}/` });
  const [mayWrite, mayDrop] = loaded ? [can("s3tables:UpdateTable"), can("s3tables:DeleteTable")] : [can("s3:PutObject"), can("s3:DeleteObject")];
  const parts = {
    Schema: () => [
      mayWrite && actions(button("Edit descriptions", () => editDescriptions(shown)), button("Change a type", () => changeType(shown))),
      loaded ? icebergSchema(loaded.metadata) : schemaGrid(shown.columns, (field) => description.partitionColumns.includes(field.name)),
    ],
    Preview: async () => card(null, rowGrid(await admin("POST", "/tables/preview", table), { exportAs: `${table.name}-preview.csv` })),
    Details: () => [
      card(null, facts([["Location", place], ["Version", description?.version], ["Format version", loaded.metadata?.["format-version"]], ["Features", description?.features.join(", ")]])),
      properties(loaded ? loaded.metadata.properties : description.properties),
    ],
    Snapshots: async () => [
      actions(restoreButton("Restore", table), mayWrite && button("Undo last import", () => undoImport(shown))),
      loaded ? icebergHistory(loaded.metadata) : await deltaHistory(table, description.version),
    ],
    Clients: async () => clients(await described),
    Maintenance: (loaded ? can("s3tables:GetTableMaintenanceConfiguration") && can("s3tables:GetTableMaintenanceJobStatus") : mayOpen("shares"))
      && (() => maintenance(table, uses ?? [])),
  };
  return [
    heading(table.name, {
      crumbs: folderCrumbs(folder),
      subtitle: shown.description,
      buttons: [
        mayDrop && button("Drop", () => dropTable(shown), { style: "danger" }),
        linkButton("Browse files", ["buckets", bucket], { prefix: levels.map((level) => `${level}/`).join("") }),
        mayWrite && linkButton("Append a file", ["import"], target),
        mayShare() && button("Share", () => shareTable(table), { style: "primary" }),
      ],
    }),
    later(() => summary(table, uses)),
    tabs(parts, ["tables", ...segments], query),
  ];
}

export async function tablesPage(segments, query) {
  const [kind, ...names] = segments;
  if (kind === "dropped") return droppedPage(names[0]);
  if (kind === "delta" && names.length) {
    const [bucket, location = ""] = names;
    const folder = [bucket, ...location.split("/").slice(0, -1)];
    return withTree(folder, await tablePage(deltaTable(bucket, location), folder, segments, query));
  }
  if (kind === "in" || names.length < 3) return folderPage(names, query);
  const [table, folder] = [icebergTable(...names), [names[0], ...names[1].split(".")]];
  return withTree(folder, await (kind === "view" ? viewPage({ ...table, isView: true }, folder) : tablePage(table, folder, segments, query)));
}
