// Gives a Delta table a name in the catalog, and renames tables and views. Policies, grants and shares can follow a name, so the
// server's plan comes first.

import { ApiError, admin, catalog, path } from "../api.js";
import { ensureNamespace, ensureWarehouse, folderUrl, forgetInventory, icebergTable, inventory, listWarehouses, namespacePath, placeOf, routeOf, targetOf } from "../catalog.js";
import { planDetails } from "../changes.js";
import { ask, fields, form, input, suggesting } from "../dialog.js";
import { go, muted, toast } from "../dom.js";
import { may } from "../permissions.js";

/** @typedef {{ name: string, sourceType: string, warehouse: string, namespace: string, table: string, bucket?: string, location?: string, isView?: boolean }} Table */

/** @param {string} [warehouse] */
function namespacesOf(warehouse) {
  /** @type {string[][]} */
  const folders = inventory().folders;
  return [...new Set(folders.filter((folder) => folder.length > 1 && (!warehouse || folder[0] === warehouse)).map((folder) => folder.slice(1).join(".")))];
}

/**
 * Asks before a new name changes anybody's access.
 * @param {{ widens: string[], narrows: string[], warnings: string[] }} plan
 * @param {string} verb
 */
async function approve(plan, verb) {
  if (plan.widens.length > 0) await ask("The new name gives more access", planDetails([plan]), `${verb} and give access`);
  else if (plan.narrows.length > 0 || plan.warnings.length > 0) await ask("The new name changes access", planDetails([plan]), verb);
}

/**
 * @param {string} text
 * @param {object} table
 */
function openNamed(text, table) {
  forgetInventory();
  toast(text);
  go(routeOf(table));
}

/** @param {Table} table */
export function renameTable(table) {
  form(`Rename ${table.name}`, [
    muted("Its own grants and its shares follow it. Queries that use the old name stop working."),
    fields(
      suggesting("Namespace", "namespace", namespacesOf(table.warehouse), { required: true, value: table.namespace }),
      input("Name", "name", { required: true, value: table.table, hint: "" })),
  ], "Rename", async (/** @type {FormData} */ data) => {
    const renamed = { ...icebergTable(table.warehouse, String(data.get("namespace")), String(data.get("name"))), isView: table.isView };
    if (renamed.namespace === table.namespace && renamed.table === table.table) return;
    await approve(await admin("POST", "/table-access/plan-rename", { source: targetOf(table), destination: targetOf(renamed) }), "Rename");
    const [source, destination] = [table, renamed].map((one) => ({ namespace: one.namespace.split("."), name: one.table }));
    await catalog("POST", path`/${table.warehouse}/${table.isView ? "views" : "tables"}/rename`, { source, destination });
    openNamed(`Renamed ${table.name} to ${placeOf(renamed)}.`, renamed);
  });
}

/** @param {Table} table */
export async function registerTable(table) {
  /** @type {string[]} */
  const warehouses = (await listWarehouses()).map(({ name }) => name);
  const warehouse = warehouses.find((name) => name === table.bucket) ?? warehouses[0] ?? "lake";
  const hintFor = (/** @type {string} */ action) => (may(action) ? "Created if it is missing." : "");
  form(`Register ${table.name}`, [
    muted(`With a name, the table can be granted, and engines find it in the catalog. Its files stay in ${folderUrl(table)}.`),
    fields(
      suggesting("Warehouse", "warehouse", warehouses, { required: true, value: warehouse, hint: hintFor("s3tables:CreateWarehouse") }),
      suggesting("Namespace", "namespace", namespacesOf(), { required: true, value: "default", hint: hintFor("s3tables:CreateNamespace") }),
      input("Name", "name", { required: true, value: table.name, hint: "" })),
  ], "Register", async (/** @type {FormData} */ data) => {
    const named = icebergTable(...["warehouse", "namespace", "name"].map((name) => String(data.get(name))));
    await ensureWarehouse(named.warehouse, "choose another name for the warehouse; it need not be the table's bucket");
    await approve(await admin("POST", "/table-access/plan-registration", { tables: [{ source: targetOf(table), destination: targetOf(named) }] }), "Register");
    await ensureNamespace(named.warehouse, named.namespace);
    const { tables: [result] } = await catalog("POST", `${namespacePath(named.warehouse, named.namespace)}/register-delta`, { tables: [{ name: named.table, location: folderUrl(table) }] });
    if (result.status === "skipped") throw new ApiError(result.reason, {});
    openNamed(`Registered ${placeOf(named)}.`, named);
  });
}
