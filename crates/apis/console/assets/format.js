// Numbers, sizes and times for people, and CSV for spreadsheets.

import { h, muted } from "./dom.js";

export const count = (n) => n.toLocaleString("en-US");
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;
export const sum = (items, value) => items.reduce((total, item) => total + (value(item) ?? 0), 0);
export const words = (text) => text.split(",").map((word) => word.trim()).filter(Boolean);

/** A token without a recipient is named by its id, of which the start is enough on screen. */
export const who = (name) => (/^token:[0-9a-f-]{36}$/.test(name) ? h("span", { title: name }, name.slice(0, 14)) : name);

export function bytes(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
  const unit = n < 1024 ? 0 : Math.floor(Math.log2(n) / 10);
  return `${unit ? Number((n / 1024 ** unit).toFixed(1)) : Math.round(n)} ${units[unit]}`;
}

export function duration(ms) {
  if (ms < 1000) return `${Number(ms.toFixed(ms < 10 ? 1 : 0))} ms`;
  if (ms < 120_000) return `${Number((ms / 1000).toFixed(1))} s`;
  return ms < 7_200_000 ? `${Math.round(ms / 60_000)} min` : `${Math.round(ms / 3_600_000)} h`;
}

/** `YYYY-MM-DD hh:mm:ss` in the browser's time zone. */
export const localTime = (value) => new Date(value).toLocaleString("sv-SE");

/** A line of the server with its times as the pages show them. A time in quotes is a literal of a filter, and stays. */
export const inLocalTime = (line) => line.replace(/(?<=^|\s)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{3})?Z(?=$|[\s,.;])/g, (text) => localTime(text));

export function time(value, absent = "Never") {
  const moment = new Date(value);
  if (!value || Number.isNaN(moment.getTime())) return muted(absent);
  return h("time", { datetime: moment.toISOString(), title: moment.toISOString() }, localTime(value));
}

/**
 * Text gets an apostrophe wherever a spreadsheet could begin a cell with a formula, whatever its list separator, as in the server's
 * downloads. Null is an empty field without quotes.
 */
export function csv(rows) {
  const guarded = (cell) => (/^[\s"\x85]*[=+\-@＝＋－＠]/.test(cell) ? `'${cell}` : cell);
  const field = (value) => {
    if (value == null) return "";
    const text = String(value);
    if (/^-\d+(\.\d+)?(e[+-]?\d+)?$/i.test(text)) return `"${text}"`;
    return `"${/^[\t\r]/.test(text) ? "'" : ""}${text.replace(/[^;\t|\r\n]+/g, guarded).replaceAll('"', '""')}"`;
  };
  return `\ufeff${rows.map((values) => `${values.map(field).join(",")}\r\n`).join("")}`;
}
