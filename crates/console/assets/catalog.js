// Finds the tables of the store: Iceberg tables in the catalog, and Delta tables by searching buckets.
// A table is described as the admin API's `Table`.

import { admin, catalog, inParallel, listBuckets, path, query, unlessDenied } from "./api.js";
import { fill, h, notice, route } from "./dom.js";
import { plural } from "./format.js";

/** Pages of the search in one bucket; each covers about 20,000 objects outside tables. */
const SEARCH_PAGES = 25;

export const isDelta = (table) => table.sourceType === "delta";
export const formatOf = (table) => (isDelta(table) ? "Delta" : "Iceberg");
export const placeOf = (table) => (isDelta(table) ? `s3://${table.bucket}/${table.location}` : `${table.warehouse}.${table.namespace}.${table.table}`);
export const keyOf = (table) => JSON.stringify(isDelta(table) ? [table.bucket, table.location] : [table.warehouse, table.namespace, table.table]);

export const deltaTable = (bucket, location) => ({ name: location.split("/").at(-1) || bucket, sourceType: "delta", bucket, location });
export const icebergTable = (warehouse, namespace, table) => ({ name: table, sourceType: "uniform", warehouse, namespace, table });

export const routeOf = (table) =>
  route(isDelta(table) ? ["tables", "delta", table.bucket, table.location] : ["tables", "iceberg", table.warehouse, table.namespace, table.table]);

/** The part of a catalog path that names an Iceberg table. */
export const catalogPath = (table) => path`/${table.warehouse}/namespaces/${table.namespace.replaceAll(".", "\x1f")}/tables/${table.table}`;

async function allPages(url, field, parameters = {}) {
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

async function searchWarehouse(warehouse, search) {
  const below = (levels) => allPages(path`/${warehouse}/namespaces`, "namespaces", { parent: levels?.join("\x1f") });
  const namespaces = await below();
  await inParallel(namespaces, async (levels) => {
    if (!search.isWanted()) return;
    const tables = await allPages(path`/${warehouse}/namespaces/${levels.join("\x1f")}/tables`, "identifiers");
    search.add(tables.map(({ name }) => icebergTable(warehouse, levels.join("."), name)));
    namespaces.push(...await below(levels));
  });
}

async function searchBucket(bucket, search) {
  const seen = new Set();
  let pageToken;
  for (let n = 0; n < SEARCH_PAGES && search.isWanted(); n++) {
    const page = await unlessDenied(admin("POST", "/tables/find", { bucket, pageToken }), { locations: [] });
    search.add(page.locations.filter((location) => !seen.has(location) && seen.add(location)).map((location) => deltaTable(bucket, location)));
    pageToken = page.nextPageToken;
    if (!pageToken) return;
  }
  throw new Error("it has too many objects to search to the end. Open a table's folder under Buckets");
}

/** Fills a grid with the tables as they are found, while it is on the page. Returns an element that tells the progress. */
export function findTables(view, { onDone } = {}) {
  const [tables, problems] = [[], []];
  const status = h("div.stack.tight", { "aria-busy": "true" }, h("p.muted", null, "Searching for tables…"));
  let timer;
  const show = () => {
    timer = clearTimeout(timer);
    view.setRows(tables.toSorted((a, b) => (placeOf(a) < placeOf(b) ? -1 : 1)));
  };
  const search = {
    isWanted: () => !tables.length || view.isConnected,
    add(found) {
      tables.push(...found);
      fill(status.firstChild, `Searching… ${plural(tables.length, "table")} so far`);
      timer ??= setTimeout(show, 250);
    },
  };
  const run = async () => {
    const [warehouses, buckets] = await Promise.all([listWarehouses(), unlessDenied(listBuckets(), [])]);
    const names = new Set(warehouses.map(({ name }) => name));
    await inParallel([...new Set([...names, ...buckets.map(({ name }) => name)])], (name) =>
      (names.has(name) ? searchWarehouse : searchBucket)(name, search).catch((error) => problems.push(`${name}: ${error.message}.`)));
  };
  run().catch((error) => problems.push(error.message)).then(() => {
    show();
    fill(status, problems.map((problem) => notice("warn", `The list is incomplete. ${problem}`))).removeAttribute("aria-busy");
    status.hidden = !problems.length;
    onDone?.(tables);
  });
  return status;
}
