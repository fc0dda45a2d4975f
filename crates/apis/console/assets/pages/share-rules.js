// Chooses the columns, masks and filters of a shared table, with a live preview as a recipient.

import { ApiError, admin, path, unlessDenied } from "../api.js";
import { sourceOf } from "../catalog.js";
import { button, checkbox, fields, select, textarea } from "../dialog.js";
import { bullets, fill, h, live, muted } from "../dom.js";
import { plural } from "../format.js";
import { may, sharing } from "../permissions.js";
import { rowGrid, typeName } from "../rows.js";
import { groupedEffects } from "../summary.js";

/** With the types that each is for. */
const MASKS = [["", "No mask", /^/], ["null", "Null", /^/], ["hash", "Hash", /^string$/], ["redact", "Redact", /^string$/], ["first:1", "First character", /^string$/],
  ["last:4", "Last 4 only", /^string$/], ["month", "Month only", /^(date|timestamp)/], ["year", "Year only", /^(date|timestamp)/]];

const FILTERS = ["rowFilter", "partitionFilter"];
/** Tables that a summary names. More would push the rest of it out of view. */
const LISTED_TABLES_MAX = 10;

export const linesOf = (text) => text.split(/\r?\n/).filter((line) => line.trim());

/** A text area changes line endings, which is no change of the filter. */
export const filterOf = (text, old) => (text.trim().replaceAll("\r", "") === old?.replaceAll("\r", "") ? old : text.trim() || undefined);

/** The options of a table with the rule of its share, as the server combines them. */
function withRule(own, rule) {
  if (!rule) return own;
  const filters = FILTERS.map((name) => [name, rule[name] && own[name] ? `(${rule[name]}) AND (${own[name]})` : rule[name] ?? own[name]]);
  const united = ["excludeColumns", "absentColumns"].map((name) => [name, [...new Set([...(own[name] ?? []), ...(rule[name] ?? [])])]]);
  const masks = Object.entries(rule.masks ?? {}).filter(([name]) => own.columns?.some((column) => `${name}.`.startsWith(`${column}.`)) ?? true);
  return { ...own, ...Object.fromEntries([...filters, ...united]), masks: { ...Object.fromEntries(masks), ...own.masks } };
}

/** What a shared view gives of its base table. */
export const selectionOf = ({ columns, namespace, table, rowFilter }) => `${columns.join(", ")} from ${namespace}.${table}${rowFilter ? ` where ${rowFilter}` : ""}`;

/** What recipients get of a table with these options. */
export function extentOf({ columns, excludeColumns = [], masks = {}, rowFilter, partitionFilter, history } = {}) {
  const filters = [rowFilter, partitionFilter].filter(Boolean);
  return [
    filters.length ? `only rows where ${filters.join(", and where ")}` : "all rows",
    `${columns ? `only the columns ${columns.join(", ")}` : "all columns"}${excludeColumns.length ? ` except ${excludeColumns.join(", ")}` : ""}`,
    Object.keys(masks).length && `${Object.keys(masks).join(", ")} masked`,
    history && "earlier versions too",
  ].filter(Boolean).join("; ");
}

/** What shares have now, for the question before somebody gets them. */
export const contentsOf = (names = []) => Promise.all(names.map(async (name) => {
  const { schemas = [] } = await unlessDenied(admin("GET", path`/shares/${name}`), {});
  const lines = groupedEffects(schemas.flatMap(({ name: schema, tables = [], volumes = [], source }) => [
    ...(source ? [`later tables of ${schema}${source.exclude ? ` except ${source.exclude.join(", ")}` : ""}: ${extentOf(source.options)}`] : []),
    ...volumes.map((volume) => `${schema}.${volume.name}: every file`),
    ...tables.map((table) => `${schema}.${table.name}: ${table.closed || table.removed ? "withheld at present" : extentOf(table.options)}`),
  ]));
  const rest = lines.splice(LISTED_TABLES_MAX);
  return lines.length > 0 && h("div", null, h("strong", null, `The share ${name} has`), bullets(lines), rest.length > 0 && muted(`Its page lists ${rest.length} more.`));
}));

/** A dotted name, and those of the structs around it. */
const withParents = (name) => name.split(".").map((_, n, levels) => levels.slice(0, n + 1).join("."));

/**
 * `chosen()` gives the tables that the rules are for, and `share()` their share, if it exists. The result has `read()`, `extent()`
 * for what recipients get, and `update()` for when those or the form's other options change. `onChange` follows a change without an input event.
 */
export function rulesEditor(chosen, share, onChange, old = {}) {
  // These alone decide what is shared, so a stored rule survives a schema that can't be read.
  let listed = old.columns?.length ? [...old.columns] : undefined;
  const masks = new Map(Object.entries(old.masks ?? {}));
  // Whether the list exists only because columns were unticked, so that ticking them again ends it.
  let wasAll = false;
  let [schema, schemaOf, recipients, shownRule] = [[]];
  const [list, viewer] = [h("div.rules", { role: "group", "aria-label": "Columns" }), h("div.row.viewer")];
  const names = () => schema.map(({ name }) => name);
  const known = () => new Set([...(old.columns ?? []), ...names()]);
  const inOrder = (some, wanted = new Set(some)) => [...known()].filter((name) => wanted.has(name));
  /** A test for the columns of which the list has no part. Their masks are kept for when they are ticked again, but not saved. */
  function leftOut() {
    const [all, whole, partly] = [known(), new Set(listed), new Set(listed?.flatMap(withParents))];
    return (name) => Boolean(listed) && !partly.has(name) && withParents(name).some((one) => all.has(one)) && !withParents(name).some((one) => whole.has(one));
  }

  const exemption = checkbox("Exempt from the share's rule", "exempt", { checked: old.exempt, hint: "Also from a later one. Only the table's own options apply, and it is shared even if it is unrestricted beside restricted tables." });
  const inherited = () => (exemption.querySelector("input").checked ? undefined : share()?.rule);

  const all = checkbox("All columns, and those that are added later", null, { checked: !listed, oninput: ({ target }) => {
    [listed, wasAll] = [target.checked ? undefined : inOrder(names()), false];
    showColumns();
  } });
  const [clear, total] = [button("Clear columns", () => {
    [listed, wasAll] = [[], false];
    showColumns();
    update();
    onChange();
  }, { style: "small" }), h("small")];
  function showTicks() {
    all.querySelector("input").checked = !listed;
    const isLeftOut = leftOut();
    for (const mask of list.querySelectorAll("select")) mask.disabled = isLeftOut(mask.dataset.column);
  }
  function showColumns() {
    shownRule = inherited();
    const line = (name) => {
      const type = typeName(schema.find((field) => field.name === name)?.type ?? "");
      const ofRule = Object.hasOwn(shownRule?.masks ?? {}, name) && shownRule.masks[name];
      // Beside a mask of the rule, the server refuses one that reveals anything else.
      const offered = new Map(ofRule ? [["", `Rule: ${ofRule}`], ["null", "Null"]] : MASKS.filter(([, , types]) => types.test(type)));
      if (masks.has(name) && !offered.has(masks.get(name))) offered.set(masks.get(name), masks.get(name));
      const setMask = ({ target }) => (target.value ? masks.set(name, target.value) : masks.delete(name));
      const mask = h("select", { "aria-label": `Mask of ${name}`, "data-column": name, oninput: setMask },
        [...offered].map(([value, text]) => h("option", { value, selected: value === masks.get(name) }, text)));
      const oninput = ({ target }) => {
        wasAll ||= !listed;
        listed = inOrder([...(listed ?? names()).filter((other) => other !== name), ...(target.checked ? [name] : [])]);
        if (wasAll && new Set(listed).isSupersetOf(new Set(names()))) listed = undefined;
        showTicks();
      };
      const label = type || old.columns?.includes(name) ? checkbox(name, null, { checked: listed?.includes(name) ?? true, oninput }) : h("span.masked", null, name);
      return h("div", null, label, h("small", { title: type }, type || (schema.length > 0 && !name.includes(".") && "absent")), mask);
    };
    // Rules may also name nested fields, and columns that are gone.
    fill(list, [...new Set([...names(), ...(old.columns ?? []), ...(listed ?? []), ...masks.keys()])].map(line));
    showTicks();
  }

  function read() {
    if (listed?.length === 0) throw new ApiError("no column is selected");
    const text = (name) => element.querySelector(`[name=${name}]`).value;
    const filter = (name) => filterOf(text(name), old[name]);
    const isLeftOut = leftOut();
    const [excluded, applied] = [linesOf(text("excludeColumns")), new Map([...masks].filter(([name]) => !isLeftOut(name)))];
    const absent = linesOf(text("absentColumns")).filter((name) => applied.has(name) || excluded.includes(name));
    return { columns: listed, excludeColumns: excluded.length ? excluded : undefined, absentColumns: absent.length ? absent : undefined,
      masks: applied.size ? Object.fromEntries(applied) : undefined, rowFilter: filter("rowFilter"), partitionFilter: filter("partitionFilter") };
  }

  const fieldOf = (name) => element.closest("form")?.elements[name];
  const preview = live(async (signal) => {
    const [table, other] = chosen();
    if (!table) return muted("There is no table to take the columns and the preview from.");
    const allowedLocations = linesOf(fieldOf("allowedLocations")?.value ?? "");
    const given = { ...sourceOf(table), options: allowedLocations.length ? { allowedLocations } : {} };
    if (schemaOf !== JSON.stringify(given)) {
      const described = await admin("POST", "/tables/describe", given).catch(() => null);
      recipients ??= may(sharing("ListRecipients")) ? (await admin("GET", "/recipients")).recipients : [];
      signal.throwIfAborted();
      [schema, schemaOf] = [described ? JSON.parse(described.schemaString).fields : [], JSON.stringify(given)];
      const properties = [...new Set(recipients.flatMap((one) => Object.keys(one.properties ?? {})))];
      fill(viewer, select("Preview as", null, [["", "Any recipient"], ...recipients.map(({ name }) => name)],
        { hint: properties.length > 0 && `Recipients have the properties ${properties.slice(0, LISTED_TABLES_MAX).join(", ")}${properties.length > LISTED_TABLES_MAX ? " and more" : ""}.` }));
      showColumns();
    }
    fill(total, `${(listed ?? schema).length} selected; the table has ${plural(schema.length, "column")}`);
    const [recipient, rules] = [viewer.querySelector("select").value, withRule(read(), inherited())];
    if (!recipient && /current_recipient\s*\(/i.test(`${rules.rowFilter} ${rules.partitionFilter}`)) return muted("The rows depend on the recipient. Choose one under Preview as.");
    const rows = await admin("POST", recipient ? path`/recipients/${recipient}/preview` : "/tables/preview", { ...given, options: { ...given.options, ...rules } });
    // A box that narrowed the preview would pass for a row filter.
    return [other && muted(`The rules apply to every selected table. This is ${table.name}.`), rowGrid(rows, { pageSize: 5, isSearchable: false }),
      Object.values(rules.masks ?? {}).includes("hash") && muted("Recipients get other hashes, because each share has its own key.")];
  });
  function update() {
    if (element.open) preview.update();
    exemption.hidden = !share();
    if (shownRule !== inherited()) showColumns();
  }
  function extent() {
    if (listed?.length === 0) return "nothing: no column is selected.";
    return [h("strong", null, extentOf({ ...withRule(read(), inherited()), history: fieldOf("history")?.checked ?? old.history })), ".",
      chosen().some((table) => table.isView || table.view) && " A view gives only what its query selects, and masks and filters name the columns of its base table.",
      inherited() && " This includes the share's rule."];
  }
  const element = h("details", { open: Boolean(share()?.rule || listed || old.excludeColumns?.length || masks.size || old.rowFilter || old.partitionFilter), ontoggle: update, oninput: update },
    h("summary", null, "Share only some columns or rows"),
    h("div.stack.beside-preview", null,
      h("div.stack.tight", null, all, list, h("div.row.toolbar", null, total, clear),
        fields(
          textarea("Excluded", "excludeColumns", { rows: 1, value: old.excludeColumns?.join("\n"), placeholder: "None", hint: "Columns that are never shared, one per line." }),
          textarea("May be absent", "absentColumns", { rows: 1, value: old.absentColumns?.join("\n"), placeholder: "None", hint: "Masked or excluded columns that a table need not have." })),
        textarea("Partition filter", "partitionFilter", { rows: 1, value: old.partitionFilter, placeholder: "None", hint: "On partition columns; it selects whole files." })),
      h("div.stack.tight", null,
        textarea("Row filter", "rowFilter", { rows: 2, value: old.rowFilter, placeholder: "None", hint: "SQL, such as region = 'emea' or region = current_recipient('region')." }),
        viewer, preview)));
  showColumns();
  return Object.assign(element, { read, extent, update, exemption });
}

/** Names some tables, or counts many. */
export const tableList = (tables) => (tables.length > LISTED_TABLES_MAX ? plural(tables.length, "table") : tables.map(({ name }) => name).join(", "));
