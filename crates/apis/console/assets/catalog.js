// The inventory of the store: warehouses, namespaces, tables and views.
// A table is described as the admin API's `Table`. One in the catalog has a `warehouse`, `namespace` and `table`, a Delta table has a
// `bucket` and `location`, and a registered Delta table has both.

import { ApiError, admin, catalog, path, query, unlessDenied } from "./api.js";
import { empty, errorNotice, fill, h, linkButton, notice, route } from "./dom.js";
import { plural } from "./format.js";

/** How long pages share one inventory. */
const FRESH_MS = 60_000;

export const isDelta = (table) => table.sourceType === "delta";
export const isNamed = (table) => table.table !== undefined;
export const formatOf = (table) => (isDelta(table) ? "Delta" : table.isView || table.view ? "View" : "Iceberg");
export const folderUrl = (table) => `s3://${table.bucket}/${table.location}`;
export const placeOf = (table) => (isNamed(table) ? `${table.warehouse}.${table.namespace}.${table.table}` : folderUrl(table));
/** The table as the command line and the audit log name it. */
export const pathOf = (table) => (isNamed(table) ? `${table.warehouse}/${table.namespace}/${table.table}` : folderUrl(table));
/** A Delta table has the same key whether it is shared by name or by location. */
export const keyOf = (table) => JSON.stringify(isDelta(table) ? [table.bucket, table.location] : [table.warehouse, table.namespace, table.table]);

export const deltaTable = (bucket, location) => ({ name: location.split("/").at(-1) || bucket, sourceType: "delta", bucket, location });
export const icebergTable = (warehouse, namespace, table) => ({ name: table, sourceType: "uniform", warehouse, namespace, table });

/** Splits `s3://BUCKET/PATH`. */
export function splitUrl(url) {
  const [bucket, ...levels] = url.replace(/^\w+:\/\/|\/$/g, "").split("/");
  return { bucket, location: levels.join("/") };
}

/** A table of either format, from the catalog's description of it. */
export const namedTable = (warehouse, { format, namespace, name, location }) =>
  ({ ...icebergTable(warehouse, namespace.join("."), name), ...(format === "delta" && { sourceType: "delta", ...splitUrl(location) }) });

export const segmentsOf = (table) =>
  (isNamed(table) ? ["tables", table.isView || table.view ? "view" : "table", table.warehouse, table.namespace, table.table] : ["tables", "delta", table.bucket, table.location]);
export const routeOf = (table) => route(segmentsOf(table));

export const namespacePath = (warehouse, namespace) => path`/${warehouse}/namespaces/${namespace.replaceAll(".", "\x1f")}`;

/** The part of a catalog path that names a table or view. */
export const catalogPath = (table) => namespacePath(table.warehouse, table.namespace) + path`/${table.isView ? "views" : "tables"}/${table.table}`;

/** The table that has a name now, with its format, `uuid` and `url`. */
export async function findTable(named) {
  const entry = await catalog("GET", `${catalogPath(named)}/entry`);
  return { ...namedTable(named.warehouse, entry), uuid: entry.uuid, url: entry.location };
}

/** The admin API's `TableTarget` of a table or view. */
export const targetOf = (table) =>
  (isNamed(table) ? { warehouse: table.warehouse, namespace: table.namespace.split("."), table: table.table, id: table.uuid } : { path: folderUrl(table) });

export async function allPages(url, field, parameters = {}) {
  const items = [];
  let pageToken = "";
  do {
    const page = await unlessDenied(catalog("GET", `${url}?${query({ ...parameters, pageToken, pageSize: 1000 })}`), {});
    items.push(...(page[field] ?? []));
    pageToken = page["next-page-token"];
  } while (pageToken);
  return items;
}

export const listWarehouses = () => allPages("/warehouses", "warehouses");

/** What the user may not see is taken to exist: the next request then reports what is missing. */
export const isMissing = (request) => unlessDenied(request, null).then(() => false, (error) => error.status === 404 || Promise.reject(error));

/** `remedy` is for the name of a plain bucket. */
export async function ensureWarehouse(name, remedy) {
  if (!await isMissing(catalog("GET", path`/warehouses/${name}`))) return;
  await catalog("POST", "/warehouses", { name }).catch((error) => Promise.reject(error.status === 409 ? new ApiError(`${name} is a plain bucket`, { remedy }) : error));
}

export async function ensureNamespace(warehouse, namespace) {
  const levels = [];
  for (const level of namespace.split(".")) {
    levels.push(level);
    if (await isMissing(catalog("GET", namespacePath(warehouse, levels.join("."))))) await catalog("POST", path`/${warehouse}/namespaces`, { namespace: levels });
  }
}

/** Only the fields that say which table it is: its name in the catalog if it has one, or else its location. */
export function sourceOf(given) {
  const { name, sourceType, bucket, location, warehouse, namespace, table, leaveOutColumns } = given;
  return isNamed(given) ? { name, sourceType, warehouse, namespace, table, leaveOutColumns } : { name, sourceType, bucket, location };
}

/** The table or view of an inventory item. Its `folder` is its warehouse and namespace, or its bucket and path. */
function tableOf({ type, bucket, path: names, id, location, columns }) {
  const levels = names.slice(0, -1);
  const table = id ? namedTable(bucket, { format: type, namespace: levels, name: names.at(-1), location }) : deltaTable(bucket, names.join("/"));
  return { ...table, isView: type === "view", folder: [bucket, ...levels], columns };
}

const isFolder = ({ type }) => type === "warehouse" || type === "namespace";

/** The pages of an `InventoryQuery`. */
async function* inventoryPages(wanted) {
  let pageToken;
  do {
    const page = await admin("POST", "/tables/inventory", { ...wanted, pageToken });
    yield { ...page, tables: page.items.filter((item) => !isFolder(item)).map(tableOf) };
    pageToken = page.nextPageToken;
  } while (pageToken);
}

/** The registered table in a folder, if the user may use it. */
export async function namedTableAt(bucket, location) {
  const { value } = await inventoryPages({ bucket, location }).next();
  return value.tables.find(isNamed);
}

/** Yields, a page at a time, the tables with a column whose name contains a text, and the reasons why some may be missing. */
export async function* tablesWithColumn(text) {
  for await (const { tables, unsearched = [], incomplete } of inventoryPages({ column: /[*?]/.test(text) ? text : `*${text}*` })) {
    const gaps = [...unsearched.map(({ item, error }) => `${placeOf(tableOf(item))}: ${error}`), ...incomplete.map((bucket) => `${bucket}: it has too many objects to search`)];
    yield { tables, gaps };
  }
}

let cached;
export const forgetInventory = () => (cached = undefined);
/** Other clients create and drop tables, so a list loads it again if that takes only one request. */
export const forgetSmallInventory = () => cached?.loadedAt && !cached.isPaged && forgetInventory();

/** It dispatches `change` after each page. */
export function inventory() {
  if (cached && !cached.error && !(Date.now() > cached.loadedAt + FRESH_MS)) return cached;
  const found = (cached = Object.assign(new EventTarget(), { tables: [], folders: [], incomplete: [] }));
  const load = async () => {
    for await (const page of inventoryPages()) {
      found.tables.push(...page.tables);
      found.folders.push(...page.items.filter(isFolder).map(({ bucket, path: names }) => [bucket, ...names]));
      found.incomplete.push(...page.incomplete);
      found.isDenied ||= page.denied;
      if (!page.nextPageToken) return;
      found.isPaged = true;
      found.dispatchEvent(new Event("change"));
    }
  };
  load().catch((error) => (found.error = error)).then(() => {
    found.loadedAt = Date.now();
    found.dispatchEvent(new Event("change"));
  });
  return found;
}

/** Calls `show` now and whenever the inventory grows. Returns an element that tells the progress. */
export function watchInventory(show) {
  const [found, status] = [inventory(), h("div.stack.tight")];
  const update = () => {
    show(found);
    fill(status, !found.loadedAt && h("p.muted", { "aria-busy": "true" }, `Searching… ${plural(found.tables.length, "table")} so far`),
      found.error && errorNotice(found.error),
      found.incomplete.length > 0 && notice("warn", `Unregistered Delta tables of ${found.incomplete.join(", ")} may be missing: there are too many objects to search. Open their folders under Buckets.`));
    status.hidden = !status.firstChild;
  };
  if (!found.loadedAt) found.addEventListener("change", update);
  update();
  return status;
}

export const noTables = (found, target) => found.loadedAt && !found.error && (found.isDenied
  ? empty("No tables that you may use", "Ask an administrator to grant you a table or a namespace.")
  : empty("No tables yet", "Import a CSV, Excel or Parquet file, or write a table with any engine.", linkButton("Import a file", ["import"], target, "primary")));
