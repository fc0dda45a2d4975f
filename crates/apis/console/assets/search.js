// Finds tables, views, shares, recipients, buckets and users by name.

import { admin, listBuckets, unlessDenied } from "./api.js";
import { formatOf, placeOf, routeOf, watchInventory } from "./catalog.js";
import { input, show } from "./dialog.js";
import { badge, errorNotice, fill, h, route } from "./dom.js";
import { plural } from "./format.js";
import { mayOpen } from "./permissions.js";

const SHOWN = 12;
const listOf = (field) => async () => (await admin("GET", `/${field}`))[field];
const SOURCES = [["Share", ["shares"], listOf("shares")], ["Recipient", ["recipients"], listOf("recipients")], ["Bucket", ["buckets"], listBuckets], ["User", ["access", "users"], listOf("users")]];

export function search() {
  const [entries, results, total] = [{}, h("ul.results", { onclick: () => dialog.close() }), h("p.muted", { role: "status" })];
  const field = input("Name", "search", { type: "search", oninput: update, onkeydown: ({ key }) => key === "Enter" && results.querySelector("a")?.click() });
  function update() {
    const terms = field.querySelector("input").value.toLowerCase().split(/\s+/).filter(Boolean);
    const found = Object.values(entries).flat().filter(({ name, note = "" }) => terms.every((term) => `${name} ${note}`.toLowerCase().includes(term)));
    const rank = ({ name }) => (name.toLowerCase().includes(terms.at(-1)) ? name.length : 10_000);
    const best = found.sort((a, b) => rank(a) - rank(b)).slice(0, SHOWN);
    fill(results, best.map(({ kind, name, note, href }) => h("li", null, h("a", { href }, name, h("small", null, note), badge(kind)))));
    fill(total, plural(found.length, "result"));
  }
  const add = (source, list) => {
    entries[source] = list;
    update();
  };
  const status = watchInventory(({ tables }) => add("tables", tables.map((one) => ({ kind: formatOf(one), name: one.name, note: placeOf(one), href: routeOf(one) }))));
  const dialog = show("Search", [field, status, results, total]);
  for (const [kind, page, list] of SOURCES.filter(([, [name]]) => mayOpen(name) && mayOpen(name, "item"))) {
    unlessDenied(list(), []).then(
      (all) => add(kind, all.map(({ name, description }) => ({ kind, name, note: description, href: route([...page, name]) }))),
      (error) => total.after(errorNotice(error)));
  }
}
