// The tables that were dropped and can still be restored, and what a drop promises.

import { admin, catalog, inParallel, listBuckets, path, unlessDenied } from "../api.js";
import { allPages, deltaTable, forgetInventory, formatOf, icebergTable, isDelta, isNamed, keyOf, listWarehouses, namedTable, placeOf, routeOf } from "../catalog.js";
import { period, recoveryWindowOf } from "../consequences.js";
import { button, fields, form, input, show } from "../dialog.js";
import { badge, bullets, card, empty, go, h, heading, link, notice, toast } from "../dom.js";
import { time } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { may } from "../permissions.js";

/** @typedef {{ name: string, sourceType: string, bucket?: string, location?: string, warehouse?: string, namespace?: string }} Table */
/** @typedef {{ table: Table, uuid: string, droppedMs: number, untilMs: number, isPurged?: boolean }} Dropped */

/** @type {Record<string, number>} */
const UNIT_SECONDS = { s: 1, m: 60, h: 3600, d: 86_400, w: 604_800 };

/**
 * The setting iceberg.undrop_period in seconds, or null if the user may not read it.
 * @returns {Promise<number | null>}
 */
async function undropSeconds() {
  /** @type {{ settings: { key: string, value?: string }[] } | null} */
  const config = await unlessDenied(admin("GET", "/config"), null);
  const value = config?.settings.find(({ key }) => key === "iceberg.undrop_period")?.value ?? "";
  return config && [...value.matchAll(/(\d+)([smhdw])/g)].reduce((total, [, n, unit]) => total + Number(n) * UNIT_SECONDS[unit], 0);
}

/**
 * Says until when a table of a bucket or warehouse can be restored if it is dropped now.
 * @param {string} bucket
 */
export async function undropNotice(bucket) {
  const [recovery, least] = await Promise.all([recoveryWindowOf(bucket), undropSeconds()]);
  const seconds = Math.max(recovery?.seconds ?? 0, least ?? 0);
  if (seconds > 0) {
    return notice("", "You can restore it under Dropped tables until ", time(Date.now() + seconds * 1000), `, which is ${period(seconds)} from now.`,
      " That time ends early if the drives fill up.");
  }
  if (!recovery || least === null) return notice("warn", `It may not be possible to restore it: you may not see for how long ${bucket} keeps dropped tables.`);
  return notice("bad", `It can't be restored, because ${bucket} has no recovery window. You can first `, link("set one", ["buckets", bucket, "rules"]), ".");
}

/** @type {(warehouse: string) => Promise<Dropped[]>} */
async function droppedEntries(warehouse) {
  const all = await allPages(path`/${warehouse}/dropped-tables`, "tables");
  return all.map((one) =>
    ({ table: namedTable(warehouse, one), uuid: one.uuid, droppedMs: one["dropped-ms"], untilMs: one["undrop-until-ms"], isPurged: one.purge }));
}

/** @type {(bucket: string, warn: (reason: string) => void) => Promise<Dropped[]>} */
async function droppedDelta(bucket, warn) {
  /** @type {{ tables: { uuid: string, location: string, droppedMs: number, undropUntilMs: number }[], isTruncated?: boolean }} */
  const { tables, isTruncated } = await unlessDenied(admin("GET", path`/dropped-tables/${bucket}`), { tables: [] });
  if (isTruncated) warn("only the latest drops are listed. Restore a table brings back earlier ones.");
  return tables.map((one) => ({ table: deltaTable(bucket, one.location), uuid: one.uuid, droppedMs: one.droppedMs, untilMs: one.undropUntilMs }));
}

/** @type {(table: Table, notes?: string[]) => void} */
function openRestored(table, notes = []) {
  forgetInventory();
  toast(`Restored ${table.name}.`);
  if (notes.length === 0) go(routeOf(table));
  else show(`Restored ${table.name}`, bullets(notes)).addEventListener("close", () => go(routeOf(table)));
}

/**
 * Brings back the files of a Delta table, and returns the server's notes.
 * @param {Dropped} dropped
 * @returns {Promise<string[]>}
 */
const restoreFolder = async ({ table, uuid }) => (await admin("POST", path`/dropped-tables/${table.bucket}/undrop`, { location: table.location, uuid })).notes;

/**
 * The catalog restores only the name of a Delta table. Files that were deleted with it are a drop of their own.
 * @param {Dropped} dropped
 */
async function restoreFilesOf({ table, isPurged }) {
  if (!isDelta(table) || !isPurged) return [];
  const folder = (await droppedDelta(table.bucket ?? "", () => {})).find((one) => keyOf(one.table) === keyOf(table));
  return folder ? restoreFolder(folder) : [`Only its name is restored: no dropped files that you may restore are recorded in ${table.bucket}.`];
}

/** @type {(dropped: Dropped) => Promise<void>} */
async function restore(dropped) {
  const { table, uuid } = dropped;
  if (!isNamed(table)) {
    openRestored(table, await restoreFolder(dropped));
    return;
  }
  const url = path`/${table.warehouse}/dropped-tables/${uuid}/undrop`;
  try {
    await catalog("POST", url, {});
    openRestored(table, await restoreFilesOf(dropped));
  } catch (error) {
    const { diagnostics = [] } = /** @type {{ diagnostics?: { code: string }[] }} */ (error);
    if (!diagnostics.some(({ code }) => code === "UndropNameUnavailable")) throw error;
    form("Restore under another name", [
      h("p", null, `The name ${placeOf(table)} is not available.`),
      fields(input("Namespace", "namespace", { required: true, value: table.namespace }), input("Table", "name", { required: true, value: `${table.name}_restored` })),
    ], "Restore", async (/** @type {FormData} */ data) => {
      const [namespace, name] = [String(data.get("namespace")), String(data.get("name"))];
      await catalog("POST", url, { destination: { namespace: namespace.split("."), name } });
      openRestored(icebergTable(table.warehouse, namespace, name), await restoreFilesOf(dropped));
    });
  }
}

/** @param {Dropped} dropped */
function restoreButton(dropped) {
  const options = { style: "", subject: placeOf(dropped.table) };
  return may(isNamed(dropped.table) ? "s3tables:CreateTable" : "s3:PutObject") && button("Restore", () => restore(dropped), options);
}

/**
 * The page of one bucket or warehouse, or of all.
 * @param {string} [only]
 */
export async function droppedPage(only) {
  /** @type {{ name: string }[][]} */
  const [warehouses, buckets] = await Promise.all([listWarehouses(), only ? [{ name: only }] : may("s3:ListAllMyBuckets") ? unlessDenied(listBuckets(), []) : []]);
  const listings = [
    ...warehouses.filter(({ name }) => !only || name === only).map(({ name }) => ({ name, list: droppedEntries })),
    ...buckets.map(({ name }) => ({ name, list: droppedDelta })),
  ];
  /** @type {Dropped[][]} */
  const found = [];
  /** @type {HTMLElement[]} */
  const warnings = [];
  await inParallel(listings, (/** @type {typeof listings[0]} */ { name, list }) => {
    const warn = (/** @type {string} */ reason) => warnings.push(notice("warn", `Dropped tables of ${name} may be missing: ${reason}`));
    return list(name, warn).then((some) => found.push(some), (error) => warn(error.message));
  });
  /** @type {{ title: string, value?: (one: Dropped) => unknown, cell: (one: Dropped) => unknown }[]} */
  const columns = [
    { title: "Name", value: ({ table }) => `${table.name} ${placeOf(table)}`, cell: ({ table }) => [table.name, h("small.below", null, placeOf(table))] },
    { title: "Format", value: ({ table }) => formatOf(table), cell: ({ table }) => badge(formatOf(table), "info") },
    { title: "Dropped", value: (one) => one.droppedMs, cell: (one) => time(one.droppedMs) },
    { title: "Can be restored until", value: (one) => one.untilMs, cell: (one) => time(one.untilMs) },
    actionColumn(restoreButton),
  ];
  const purged = new Set(found.flat().filter(({ isPurged }) => isPurged).map(({ table }) => keyOf(table)));
  const rows = found.flat().filter(({ table }) => isNamed(table) || !purged.has(keyOf(table)));
  const options = { style: "", ifEmpty: empty("No dropped tables", "A table is listed here until its recovery window ends. If its files or its bucket were deleted instead, use Restore a table.") };
  return [
    heading("Dropped tables", { crumbs: [link("Tables", ["tables"]), only && link(only, ["tables", "in", only])], subtitle: "A table comes back as it was just before it was dropped." }),
    warnings,
    card(null, grid("dropped tables", columns, rows.sort((a, b) => b.droppedMs - a.droppedMs), options)),
  ];
}
