// Finds tables, views, shares, recipients, buckets and users by name, and tables by column.

import { admin, listBuckets, unlessDenied } from "./api.js";
import { forgetSmallInventory, formatOf, placeOf, routeOf, tablesWithColumn, watchInventory } from "./catalog.js";
import { fields, input, show } from "./dialog.js";
import { badge, bullets, errorNotice, fill, h, live, notice, route } from "./dom.js";
import { plural } from "./format.js";
import { mayOpen } from "./permissions.js";
import { groupedNames } from "./summary.js";

const SHOWN = 12;
const SHOWN_BY_COLUMN = 200;
const listOf = (field) => async () => (await admin("GET", `/${field}`))[field];
const SOURCES = [["Share", ["shares"], listOf("shares")], ["Recipient", ["recipients"], listOf("recipients")], ["Bucket", ["buckets"], listBuckets], ["User", ["access", "users"], listOf("users")]];

const resultOf = (table) => ({ kind: formatOf(table), name: table.name, note: placeOf(table), href: routeOf(table), columns: table.columns });

export function search() {
  const [entries, results, total] = [{}, h("ul.results", { onclick: () => dialog.close() }), h("p.muted", { role: "status" })];
  /** The tables with the column that is searched for; null if there is no such search. */
  let withColumn = null;
  const onkeydown = ({ key }) => key === "Enter" && results.querySelector("a")?.click();
  const field = input("Name", "search", { type: "search", oninput: update, onkeydown });
  const column = input("Column", "column", { type: "search", placeholder: "Any", oninput: () => byColumn.update(), onkeydown });
  function update() {
    const terms = field.querySelector("input").value.toLowerCase().split(/\s+/).filter(Boolean);
    const found = (withColumn ?? Object.values(entries).flat()).filter(({ name, note = "" }) => terms.every((term) => `${name} ${note}`.toLowerCase().includes(term)));
    const rank = ({ name }) => (name.toLowerCase().includes(terms.at(-1)) ? name.length : 10_000);
    const best = found.sort((a, b) => rank(a) - rank(b)).slice(0, withColumn ? SHOWN_BY_COLUMN : SHOWN);
    fill(results, best.map(({ kind, name, note, href, columns }) =>
      h("li", null, h("a", { href }, name, h("small", null, note, columns && h("span.below", null, `Has ${columns.join(", ")}`)), badge(kind)))));
    fill(total, plural(found.length, "result"), found.length > best.length && `. The first ${best.length} are shown.`);
  }
  // The server reads the schema of every table for it, so it ends when the text changes or the dialog closes.
  const byColumn = live(async (signal) => {
    const [text, missing] = [column.querySelector("input").value.trim(), []];
    withColumn = text ? [] : null;
    update();
    if (text) fill(byColumn, "Reading the columns of tables…");
    for await (const { tables, gaps } of text ? tablesWithColumn(text) : []) {
      if (signal.aborted || !dialog.open) break;
      withColumn.push(...tables.map(resultOf));
      missing.push(...gaps);
      update();
    }
    return missing.length > 0 && notice("warn", "These could not be searched:", bullets(groupedNames(missing)));
  });
  const add = (source, list) => {
    entries[source] = list;
    update();
  };
  // The user's grants may have changed since the last list.
  forgetSmallInventory();
  const status = watchInventory(({ tables }) => add("tables", tables.map(resultOf)));
  const dialog = show("Search", [fields(field, mayOpen("tables", "item") && column), status, byColumn, results, total]);
  for (const [kind, page, list] of SOURCES.filter(([, [name]]) => mayOpen(name) && mayOpen(name, "item"))) {
    unlessDenied(list(), []).then(
      (all) => add(kind, all.map(({ name, description }) => ({ kind, name, note: description, href: route([...page, name]) }))),
      (error) => total.after(errorNotice(error)));
  }
}
