// Deletes the empty namespaces and warehouses that imports and registrations leave behind.

import { catalog, path } from "../api.js";
import { allPages, forgetInventory, namespacePath } from "../catalog.js";
import { button, confirm } from "../dialog.js";
import { bullets, go, h, notice, route, toast } from "../dom.js";
import { may } from "../permissions.js";
import { groupedNames } from "../summary.js";

/** @type {(folder: string[]) => void} */
function openParent(folder) {
  forgetInventory();
  toast(`Deleted ${folder.join(".")}.`);
  go(route(folder.length > 1 ? ["tables", "in", ...folder.slice(0, -1)] : ["tables"]));
}

/** @type {(folder: string[]) => unknown} */
const deleteNamespace = (folder) => confirm(`Delete the namespace ${folder.join(".")}?`,
  "Its grants end. A share of it shares a later namespace of this name.", "Delete", async () => {
    await catalog("DELETE", namespacePath(folder[0], folder.slice(1).join(".")));
    openParent(folder);
  });

/** @param {string} name */
async function deleteWarehouse(name) {
  /** @type {{ uuid: string, namespace: string[], name: string }[]} */
  const dropped = await allPages(path`/${name}/dropped-tables`, "tables");
  const loss = dropped.length > 0 && notice("warn", h("strong", null, "These dropped tables can then no longer be restored under Dropped tables:"),
    bullets(groupedNames(dropped.map((table) => [...table.namespace, table.name].join(".")))));
  confirm(`Delete the warehouse ${name}?`, "Its bucket stays with its objects. You can then empty and delete that under Buckets.", "Delete", async () => {
    // The server checks namespaces first, and a refusal for those must not cost the dropped tables.
    const isEmpty = (await allPages(path`/${name}/namespaces`, "namespaces")).length === 0;
    for (; isEmpty && dropped.length > 0; dropped.pop()) await catalog("DELETE", path`/${name}/dropped-tables/${dropped.at(-1)?.uuid}`);
    await catalog("DELETE", path`/warehouses/${name}`);
    openParent([name]);
  }, loss);
}

/**
 * The button that deletes a node of the tree, if that is an empty warehouse or namespace.
 * @param {string[]} folder
 * @param {{ folders: string[][], tables: { folder: string[], table?: string }[], loadedAt?: number }} inventory
 */
export function deleteButton(folder, { folders, tables, loadedAt }) {
  const isInside = (/** @type {string[]} */ names) => folder.every((name, n) => names[n] === name);
  const inside = folders.filter(isInside);
  if (!loadedAt || inside.length !== 1 || inside[0].length !== folder.length || tables.some((one) => one.table !== undefined && isInside(one.folder))) return false;
  return folder.length === 1
    ? may("s3tables:DeleteWarehouse") && button("Delete warehouse", () => deleteWarehouse(folder[0]), { style: "danger" })
    : may("s3tables:DeleteNamespace") && button("Delete namespace", () => deleteNamespace(folder), { style: "danger" });
}
