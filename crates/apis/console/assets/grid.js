// A table with a filter, sorting and pages. Only one page is in the document, however many rows there are.

import { button } from "./dialog.js";
import { empty, fill, h, row, saveFile } from "./dom.js";
import { count, csv } from "./format.js";

const collator = new Intl.Collator("en", { numeric: true });
const natural = (a, b) => (typeof a === "number" && typeof b === "number" ? a - b : collator.compare(a, b));

/** Missing values come last in both directions. */
const sorter = ({ column: { value, sortValue = value, compare = natural }, sign }) => (first, second) => {
  const [a, b] = [sortValue(first), sortValue(second)];
  return a == null || b == null ? (a == null) - (b == null) : sign * compare(a, b);
};

/** Grids with fewer rows have no filter. */
const FILTER_FROM = 8;

/**
 * A column is `{ title, note, value, compare, cell, isNumber, isUnlabelled }`. `value(row)` is what is filtered, sorted and
 * exported, and `cell(row)` what is shown instead. `onShow(rows, filterText)` follows each change. The result has `setRows(rows)` and `matching()`.
 * A column whose values are loaded on demand has `sortValue(row)` and `load(rows, header)` instead of `value`. One with `isHidden` is only
 * filtered and exported.
 */
export function grid(label, allColumns, rows, { ifEmpty, pageSize = 50, exportAs, tools, style = "", search, onShow, isSearchable = true } = {}) {
  let page = 0;
  let order = null;
  let matching = rows;
  const [columns, valued] = [allColumns.filter((column) => !column.isHidden), allColumns.filter((column) => column.value)];
  const [body, range, nothing] = [h("tbody"), h("span.muted", { role: "status" }), h("div")];
  const filter = h("input", {
    type: "search",
    placeholder: "Find in this list",
    value: search,
    "aria-label": `Find in ${label}`,
    oninput: () => update(0),
    onkeydown: (event) => event.key === "Enter" && event.preventDefault(),
  });
  const [previous, next] = [["Previous", -1], ["Next", 1]].map(([text, step]) => button(text, () => update(page + step), { style: "small" }));
  const pager = h("div.row.toolbar", null, range, row(previous, next));

  const headers = columns.map((column) => {
    const sort = async () => {
      for (let loaded; column.load && loaded !== rows;) await column.load((loaded = rows), header);
      order = { column, sign: order?.column === column ? -order.sign : 1 };
      for (const other of headers) other.removeAttribute("aria-sort");
      header.setAttribute("aria-sort", order.sign > 0 ? "ascending" : "descending");
      update(0);
    };
    const title = column.value || column.load ? button(column.title, sort) : h(column.isUnlabelled ? "span.unseen" : "span", null, column.title);
    const header = h(column.isNumber ? "th.number" : "th", { scope: "col" }, title, column.note && h("small", { title: column.note }, column.note));
    return header;
  });
  const table = h(`div.scroll.${style}`, { tabindex: 0, role: "group", "aria-label": label }, h("table", null, h("thead", null, h("tr", null, headers)), body));
  const save = () => saveFile(exportAs, csv([valued.map((column) => column.title), ...matching.map((one) => valued.map((column) => column.value(one)))]));
  const toolbar = h("div.row.toolbar", null, filter, row(tools, exportAs && button("Export CSV", save)));

  function update(wanted) {
    const terms = filter.value.toLowerCase().split(/\s+/).filter(Boolean);
    const matches = (one) => {
      const text = valued.map((column) => column.value(one) ?? "").join("\n").toLowerCase();
      return terms.every((term) => text.includes(term));
    };
    matching = terms.length ? rows.filter(matches) : rows;
    if (order) matching = matching.toSorted(sorter(order));
    const pages = Math.ceil(matching.length / pageSize);
    page = Math.max(0, Math.min(wanted, pages - 1));
    const shown = matching.slice(page * pageSize, (page + 1) * pageSize);
    const cell = (one) => (column) => h(column.isNumber ? "td.number" : "td", { "data-label": !column.isUnlabelled && column.title }, (column.cell ?? column.value)(one));
    fill(body, shown.map((one) => h("tr", null, columns.map(cell(one)))));
    fill(range, `${count(page * pageSize + 1)}–${count(page * pageSize + shown.length)} of ${count(matching.length)}`);
    fill(nothing, !shown.length && (rows.length ? empty("No matches", "Try a shorter text.") : ifEmpty));
    previous.disabled = page === 0;
    next.disabled = page >= pages - 1;
    pager.hidden = pages < 2;
    table.hidden = !shown.length;
    nothing.hidden = shown.length > 0;
    toolbar.hidden = !isSearchable || !rows.length || (rows.length < FILTER_FROM && !exportAs && !tools && !terms.length);
    onShow?.(shown, filter.value);
  }

  update(0);
  return Object.assign(h("div.stack.tight", null, toolbar, table, nothing, pager), {
    matching: () => matching,
    setRows(changed) {
      rows = changed;
      if (order?.column.load) {
        order = null;
        for (const header of headers) header.removeAttribute("aria-sort");
      }
      update(page);
    },
  });
}

export const actionColumn = (cell) => ({ title: "Actions", isUnlabelled: true, cell: (one) => h("div.row.end", null, cell(one)) });
