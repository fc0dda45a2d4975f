// The tree of warehouses, namespaces, folders and tables, and the list of the tables below one of its nodes.

import { admin } from "../api.js";
import { forgetInventory, forgetSmallInventory, formatOf, isNamed, keyOf, noTables, placeOf, routeOf, sourceOf, watchInventory } from "../catalog.js";
import { button } from "../dialog.js";
import { badge, card, fill, go, h, heading, joined, link, linkButton, muted, route, svg, tabs } from "../dom.js";
import { bytes, count, time } from "../format.js";
import { grid } from "../grid.js";
import { may, mayCreateTables, mayOpen } from "../permissions.js";
import { namespaceGrants } from "./grants.js";
import { deleteButton } from "./namespaces.js";
import { restoreButton } from "./table-restore.js";

/** Entries of one node in the tree. The list has all. */
const CHILDREN_MAX = 100;
const STATISTICS_PER_REQUEST = 50;
const ICONS = { bucket: "M5 6c0-3 14-3 14 0v12c0 3-14 3-14 0zM5 6c0 3 14 3 14 0", folder: "M3 6h7l2 2h9v11H3z", table: "M4 5h16v14H4zM4 10h16M10 10v9", view: "M3 12c4-8 14-8 18 0-4 8-14 8-18 0M12 11v2" };
const expanded = new Set();

const icon = (name) => svg("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: ICONS[name] }));
const folderRoute = (folder) => (folder.length ? ["tables", "in", ...folder] : ["tables"]);
const startsWith = (names, start) => start.every((name, n) => names[n] === name);
export const folderCrumbs = (folder) => ["Tables", ...folder].map((name, n) => link(name || "(empty)", folderRoute(folder.slice(0, n))));

/** The shares that have each table, by `keyOf`. */
export async function sharesByTable() {
  const { shares } = mayOpen("shares") ? await admin("GET", "/shares") : { shares: [] };
  const uses = shares.flatMap((share) => (share.schemas ?? []).flatMap((schema) => (schema.tables ?? []).map((table) => ({ share: share.name, details: share, schema: schema.name, table }))));
  // A shared view counts as a use of its base table.
  return Map.groupBy(uses, ({ table }) => keyOf({ ...table, ...table.view }));
}

export const shareNames = (uses = []) => [...new Set(uses.map(({ share }) => share))];
export const shareLinks = (uses) => joined(shareNames(uses).map((name) => link(name, ["shares", name])));

function buildTree({ folders, tables }) {
  const node = (folder) => ({ folder, children: new Map(), tables: [], total: 0 });
  const root = node([]);
  const reach = (folder, n) => folder.reduce((parent, name) => {
    if (!parent.children.has(name)) parent.children.set(name, node([...parent.folder, name]));
    parent.children.get(name).total += n;
    return parent.children.get(name);
  }, root);
  for (const folder of folders) reach(folder, 0);
  for (const table of tables) reach(table.folder, 1).tables.push(table);
  return root;
}

function branches(node, current) {
  const entry = (kind, name, href) =>
    h("a", { href, title: name, "aria-current": href === location.hash.split("?")[0] && "page" }, icon(kind), h("span", null, name));
  const branch = (child) => {
    const [name, href, below] = [child.folder.at(-1) || "(empty)", route(folderRoute(child.folder)), h("div")];
    const expand = (isOpen) => {
      isOpen ? expanded.add(href) : expanded.delete(href);
      toggle.ariaExpanded = isOpen;
      fill(below, isOpen && branches(child, current));
    };
    const toggle = h("button", { type: "button", "aria-label": `Contents of ${name}`, onclick: () => expand(!expanded.has(href)) });
    expand(expanded.has(href) || startsWith(current, child.folder) || (node.children.size === 1 && child.tables.length < CHILDREN_MAX));
    return [h("div.entry", null, toggle, entry(node.folder.length ? "folder" : "bucket", name, href), h("small", null, count(child.total))), below];
  };
  const leaf = (table) => h("div.entry.leaf", null, entry(table.isView ? "view" : "table", table.name, routeOf(table)));
  const all = [...[...node.children.keys()].sort().map((name) => node.children.get(name)), ...node.tables];
  return h("ul", null, all.slice(0, CHILDREN_MAX).map((one) => h("li", null, one.children ? branch(one) : leaf(one))),
    all.length > CHILDREN_MAX && h("li.entry.leaf", null, link(`${count(all.length - CHILDREN_MAX)} more…`, folderRoute(node.folder))));
}

/** Puts the tree beside a page, opened at a folder. */
export function withTree(folder, content) {
  const tree = h("nav.tree.card", { "aria-label": "Catalog" });
  watchInventory((found) => (fill(tree, branches(buildTree(found), folder)).hidden = !found.tables.length && !found.folders.length));
  return h("div.browser", null, tree, h("div.stack", null, content));
}

async function loadStatistics(tables) {
  const response = await admin("POST", "/tables/statistics", { tables: tables.map(sourceOf) });
  tables.forEach((table, n) => (table.statistics = response.tables[n]));
}

async function loadAllStatistics(tables, header) {
  const [missing, progress] = [tables.filter((table) => !table.statistics && !table.isView), header.appendChild(h("small"))];
  try {
    for (let n = 0; n < missing.length && header.isConnected; n += STATISTICS_PER_REQUEST) {
      fill(progress, `${count(n)} of ${count(missing.length)}`);
      await loadStatistics(missing.slice(n, n + STATISTICS_PER_REQUEST));
    }
  } finally {
    progress.remove();
  }
}

/** Statistics are read for the rows that are shown, and for the others only to sort. */
function statisticsColumns() {
  let [waiting, timer] = [[]];
  const load = async () => {
    const cells = waiting.splice(0).filter(({ cell }) => cell.isConnected);
    const tables = [...new Set(cells.map(({ table }) => table))];
    if (!tables.length) return;
    const failure = await loadStatistics(tables).catch((error) => ({ error: error.message }));
    for (const { cell, render } of cells) cell.replaceWith(render(failure));
  };
  return [["Rows", "rows", count], ["Size", "bytes", bytes], ["Updated", "updatedAt", time]].map(([title, field, format]) => ({
    title,
    isNumber: format !== time,
    load: loadAllStatistics,
    sortValue: (table) => table.statistics?.[field],
    cell(table) {
      const render = ({ [field]: value, error } = table.statistics ?? {}) => (value == null ? h("span.muted", { title: error }, "–") : format(value));
      if (table.statistics || table.isView) return render();
      waiting.push({ table, render, cell: h("span.muted", { "aria-busy": "true" }, "…") });
      clearTimeout(timer);
      timer = setTimeout(load, 200);
      return waiting.at(-1).cell;
    },
  }));
}

export async function folderPage(folder, query) {
  const [[uses, grants], ifEmpty] = [await Promise.all([sharesByTable(), namespaceGrants(folder)]), h("div")];
  forgetSmallInventory();
  const target = { bucket: folder[0], namespace: folder.slice(1).join(".") };
  let { search = "" } = query;
  // The Back button returns to the same filter.
  const onShow = (_, text) => text !== search && history.replaceState(null, "", route(folderRoute(folder), { search: (search = text) }));
  const view = grid("tables", [
    { title: "Name", value: (table) => `${table.name} ${placeOf(table)}`, cell: (table) => [h("a", { href: routeOf(table) }, table.name), h("small.below", null, placeOf(table))] },
    { title: "Format", value: formatOf, cell: (table) => [badge(formatOf(table), "info"), !isNamed(table) && h("small.below", null, "not registered")] },
    ...statisticsColumns(),
    mayOpen("shares") && { title: "Shares", value: (table) => shareNames(uses.get(keyOf(table))).join(", "), cell: (table) => (uses.has(keyOf(table)) ? shareLinks(uses.get(keyOf(table))) : muted("–")) },
  ].filter(Boolean), [], { ifEmpty, search, onShow, style: "compact" });
  const removal = h("span");
  const status = watchInventory((found) => {
    fill(ifEmpty, noTables(found, target));
    fill(removal, folder.length > 0 && deleteButton(folder, found)).hidden = !removal.firstChild;
    view.setRows(found.tables.filter((table) => startsWith(table.folder, folder)));
  });
  const list = card(null, [status, view]);
  const refresh = () => {
    forgetInventory();
    go();
  };
  return withTree(folder, [
    heading(folder.at(-1) || "Tables", {
      crumbs: folder.length > 0 && folderCrumbs(folder.slice(0, -1)),
      subtitle: !folder.length && "The tables and views that you may use.",
      buttons: [
        removal,
        button("Refresh", refresh),
        may("s3tables:ListTables", "s3tables:DeleteTable", "s3:ListBucket") && linkButton("Dropped tables", ["tables", "dropped", ...folder.slice(0, 1)]),
        restoreButton("Restore a table", { bucket: folder[0] }),
        mayCreateTables() && linkButton("Import a file", ["import"], target, "primary"),
      ],
    }),
    grants ? tabs({ Tables: () => list, Grants: () => grants }, folderRoute(folder), query) : list,
  ]);
}
