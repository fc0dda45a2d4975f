// Chooses the columns, masks and filters of a shared table, with a live preview as a recipient.

import { ApiError, admin, path, unlessDenied } from "../api.js";
import { keyOf, sourceOf } from "../catalog.js";
import { button, checkbox, select, textarea } from "../dialog.js";
import { fill, h, live, muted, row, stack } from "../dom.js";
import { plural } from "../format.js";
import { rowGrid, typeName } from "../rows.js";

/** With the types that each is for. */
const MASKS = [["", "No mask", /^/], ["null", "Null", /^/], ["hash", "Hash", /^string$/], ["redact", "Redact", /^string$/], ["first:1", "First character", /^string$/],
  ["last:4", "Last 4 only", /^string$/], ["month", "Month only", /^(date|timestamp)/], ["year", "Year only", /^(date|timestamp)/]];

/** `chosen()` gives the tables that the rules are for. The result has `read()`, and `update()` for when those change. */
export function rulesEditor(chosen, old = {}) {
  // These alone decide what is shared, so a stored rule survives a schema that can't be read.
  let listed = old.columns?.length ? [...old.columns] : undefined;
  const masks = new Map(Object.entries(old.masks ?? {}));
  let [schema, schemaOf, recipients] = [[]];
  const [list, viewer] = [h("div.rules", { role: "group", "aria-label": "Columns" }), row()];
  const names = () => schema.map(({ name }) => name);

  const all = checkbox("All columns, and those that are added later", null, { checked: !listed, oninput: ({ target }) => {
    listed = target.checked ? undefined : names();
    showColumns();
  } });
  const [clear, total] = [button("Clear columns", () => {
    listed = [];
    all.querySelector("input").checked = false;
    showColumns();
    preview.update();
  }, { style: "small" }), h("small")];
  function showColumns() {
    const line = (name) => {
      const type = typeName(schema.find((field) => field.name === name)?.type ?? "");
      const offered = new Map(MASKS.filter(([, , types]) => types.test(type)));
      if (masks.has(name) && !offered.has(masks.get(name))) offered.set(masks.get(name), masks.get(name));
      const setMask = ({ target }) => (target.value ? masks.set(name, target.value) : masks.delete(name));
      const mask = h("select", { "aria-label": `Mask of ${name}`, oninput: setMask },
        [...offered].map(([value, text]) => h("option", { value, selected: value === masks.get(name) }, text)));
      const oninput = ({ target }) => {
        listed = [...(listed ?? names()).filter((other) => other !== name), ...(target.checked ? [name] : [])];
        all.querySelector("input").checked = false;
        if (!target.checked && masks.delete(name)) mask.value = "";
      };
      return h("div", null, checkbox(name, null, { checked: listed?.includes(name) ?? true, oninput }), h("small", { title: type }, type), mask);
    };
    // Rules may also name nested fields, and columns that are gone.
    fill(list, [...new Set([...names(), ...(listed ?? []), ...masks.keys()])].map(line));
  }

  function read() {
    if (listed?.length === 0) throw new ApiError("no column is selected");
    const filter = (name) => {
      const text = element.querySelector(`[name=${name}]`).value.trim() || undefined;
      // A text area changes line endings, which is no change of the filter.
      return text?.replaceAll("\r", "") === old[name]?.replaceAll("\r", "") ? old[name] : text;
    };
    const excluded = element.querySelector("[name=excludeColumns]").value.split("\n").filter((name) => name.trim());
    return { columns: listed, excludeColumns: excluded.length ? excluded : undefined,
      masks: masks.size ? Object.fromEntries(masks) : undefined, rowFilter: filter("rowFilter"), partitionFilter: filter("partitionFilter") };
  }

  const preview = live(async (signal) => {
    const [table, other] = chosen();
    if (!table) return muted("Select a table to see its columns.");
    const given = { ...sourceOf(table), options: { allowedLocations: old.allowedLocations } };
    if (schemaOf !== keyOf(table)) {
      const described = await admin("POST", "/tables/describe", given).catch(() => null);
      recipients ??= (await unlessDenied(admin("GET", "/recipients"), { recipients: [] })).recipients;
      signal.throwIfAborted();
      [schema, schemaOf] = [described ? JSON.parse(described.schemaString).fields : [], keyOf(table)];
      fill(viewer, select("Preview as", null, [["", "Any recipient"], ...recipients.map(({ name }) => name)]));
      showColumns();
    }
    fill(total, `${(listed ?? schema).length} selected; the table has ${plural(schema.length, "column")}`);
    const [recipient, rules] = [viewer.querySelector("select").value, read()];
    if (!recipient && /current_recipient\s*\(/i.test(`${rules.rowFilter} ${rules.partitionFilter}`)) return muted("The rows depend on the recipient. Choose one under Preview as.");
    // Stored masks and exclusions outlive their columns.
    rules.absentColumns = [...Object.keys(old.masks ?? {}), ...(old.excludeColumns ?? [])];
    const rows = await admin("POST", recipient ? path`/recipients/${recipient}/preview` : "/tables/preview", { ...given, options: { ...given.options, ...rules } });
    return [other && muted(`The rules apply to every selected table. This is ${table.name}.`), rowGrid(rows, { pageSize: 7 }),
      [...masks.values()].includes("hash") && muted("Recipients get other hashes, because each share has its own key.")];
  });
  const update = (event) => element.open && event?.target.type !== "search" && preview.update();
  const element = h("details", { open: Boolean(listed || old.excludeColumns || masks.size || old.rowFilter || old.partitionFilter), ontoggle: update, oninput: update },
    h("summary", null, "Share only some columns or rows"),
    h("div.stack.beside-preview", null,
      h("div.stack.tight", null, all, list, h("div.row.toolbar", null, total, clear),
        textarea("Excluded", "excludeColumns", { rows: 1, value: old.excludeColumns?.join("\n"), placeholder: "None", hint: "Columns that are never shared, one per line." }),
        textarea("Row filter", "rowFilter", { rows: 2, value: old.rowFilter, placeholder: "None", hint: "SQL, such as region = 'emea' or region = current_recipient('region')." }),
        textarea("Partition filter", "partitionFilter", { rows: 1, value: old.partitionFilter, placeholder: "None", hint: "On partition columns; no file is rewritten." })),
      stack(viewer, preview)));
  return Object.assign(element, { read, update });
}
