// The columns and the rows of a table.

import { show } from "./dialog.js";
import { badge, card, empty, facts, h, muted, row } from "./dom.js";
import { plural } from "./format.js";
import { grid } from "./grid.js";

const EXACT = /^(byte|short|int|integer|long|decimal\(.*)$/;
const FLOATING = /^(float|double)$/;
const by = (key) => (a, b) => (key(a) > key(b)) - (key(a) < key(b));

/** Values arrive as text. A double would round long integers and decimals, and NaN sorts last, as in SQL engines. */
function comparison(type) {
  if (EXACT.test(type)) return by((text) => BigInt(text.replace(".", "")));
  if (FLOATING.test(type)) return (a, b) => (a === "NaN") - (b === "NaN") || by((text) => Number(text.replace("inf", "Infinity")))(a, b);
  return by(type.startsWith("time") ? (text) => text.replace(/Z$|[+-]00:00$/, "") : String);
}

const valueOf = (text) => (text == null ? h("span.null", null, "null") : h("span.value", { title: text }, text));

/** A dense grid with one line for each row. A double click shows a row in full. */
export function rowGrid({ columns, types, rows, complete, version }, options) {
  const column = (title, n) => ({
    title,
    note: types[n],
    isNumber: EXACT.test(types[n]) || FLOATING.test(types[n]),
    compare: comparison(types[n]),
    value: (values) => values[n],
    cell: (values) => h("div", { ondblclick: () => show("Row", facts(columns.map((name, at) => [name, valueOf(values[at])])), { isWide: true }) }, valueOf(values[n])),
  });
  const ifEmpty = complete ? empty("No rows", "The table is empty, or no row passes the filters.") : empty("No rows found in time", "Later files may have some.");
  const extent = `${complete ? "All" : "The first"} ${plural(rows.length, "row")}${version == null ? "" : ` of version ${version}`}.`;
  return [
    grid("rows", columns.map(column), rows, { pageSize: 100, style: "dense", ifEmpty, ...options }),
    rows.length > 0 && muted(extent, columns.length > 8 && ` ${columns.length} columns.`, !complete && " Sorting and filtering apply to these only."),
  ];
}

export function typeName(type) {
  if (typeof type === "string") return type;
  if (type.type === "struct") return `struct<${type.fields.map((field) => `${field.name}: ${typeName(field.type)}`).join(", ")}>`;
  if (type.type === "map") return `map<${typeName(type.keyType ?? type.key)}, ${typeName(type.valueType ?? type.value)}>`;
  return `array<${typeName(type.elementType ?? type.element)}>`;
}

export function schemaGrid(fields, isPartition = () => false) {
  return card(null, grid("columns", [
    { title: "Column", value: (field) => field.name, cell: (field) => row(field.name, isPartition(field) && badge("partition")) },
    { title: "Type", value: (field) => typeName(field.type), cell: (field) => h("code", null, typeName(field.type)) },
    { title: "Nullable", value: (field) => (field.nullable ?? !field.required ? "Yes" : "No") },
    { title: "Comment", value: (field) => field.doc ?? field.metadata?.comment },
  ], fields, { style: "compact" }));
}
