// The questions of an import: a button for each answer, and the encodings with the file's own lines in each.

import { checkbox } from "../dialog.js";
import { fill, h, muted, row } from "../dom.js";

/** @typedef {{ option: string, value: string, effect: string }} Answer */
/** @typedef {{ code: string, parameters?: Record<string, string> }} Diagnostic */

/** The browser and the importer both know encodings by these names of the Encoding Standard. */
const ENCODINGS = [
  ["windows-1252", "Western European"], ["windows-1250", "Central European"], ["windows-1251", "Cyrillic"], ["windows-1253", "Greek"],
  ["windows-1254", "Turkish"], ["windows-1257", "Baltic"], ["windows-1255", "Hebrew"], ["windows-1256", "Arabic"], ["windows-874", "Thai"],
  ["windows-1258", "Vietnamese"], ["shift_jis", "Japanese"], ["gb18030", "Simplified Chinese"], ["big5", "Traditional Chinese"], ["euc-kr", "Korean"],
  ["macintosh", "Western European, Mac"], ["iso-8859-15", "Western European, Unix"], ["iso-8859-2", "Central European, Unix"],
  ["koi8-r", "Cyrillic, Unix"], ["euc-jp", "Japanese, Unix"], ["utf-16le", "Unicode, little-endian"], ["utf-16be", "Unicode, big-endian"],
];
/** Browsers decode the bytes that a code page leaves undefined as these. */
const C1_CONTROL = /[\u0080-\u009f]/;
const SAMPLES_MAX = 3;
/** Bytes of a sample before its first one that is not ASCII, and in all. */
const SAMPLE_LEAD = 20;
const SAMPLE_BYTES_MAX = 60;

/**
 * @param {Diagnostic[]} diagnostics
 * @param {Map<string, string>} labels The names of the options on the page.
 * @param {(answer: Answer) => void} choose
 */
export function answerButtons(diagnostics, labels, choose) {
  const answers = diagnostics.filter(({ code }) => code === "ImportAnswer").map(({ parameters }) => /** @type {Answer} */ (parameters));
  /** @param {Answer} answer */
  const name = ({ option, value }) => {
    if (option === "type") return value.replace(/=([^=]*)$/, " as $1");
    return value === "on" ? labels.get(option) : `${labels.get(option)}: ${value.replace("\t", "tab")}`;
  };
  const offered = answers.filter(({ option }) => labels.has(option) && option !== "encoding");
  const rows = offered.map((answer) => row(h("button", { type: "button", onclick: () => choose(answer) }, name(answer)), answer.effect && muted(`to ${answer.effect}`)));
  return rows.length > 0 && h("div.stack.tight.answers", { role: "group", "aria-label": "Answers" }, rows);
}

/** @param {Diagnostic[]} diagnostics */
export const asksForEncoding = (diagnostics) => diagnostics.some(({ parameters }) => parameters?.option === "encoding");

/**
 * The text, or null if the bytes are invalid in this encoding. They may end inside a character.
 * @param {Uint8Array} bytes
 * @param {string} encoding
 */
function decoded(bytes, encoding) {
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes, { stream: true });
  } catch {
    return null;
  }
}

/**
 * Passages of the first lines that are not UTF-8.
 * @param {Uint8Array} bytes
 */
function passages(bytes) {
  const found = [];
  for (let start = 0, end = 0; end < bytes.length && found.length < SAMPLES_MAX; start = ++end) {
    while (end < bytes.length && bytes[end] !== 10 && bytes[end] !== 13) end++;
    const line = bytes.subarray(start, end);
    if (decoded(bytes.subarray(start, end + 1), "utf-8") !== null) continue;
    const from = Math.max(0, line.findIndex((byte) => byte > 127) - SAMPLE_LEAD);
    found.push(line.subarray(from, from + SAMPLE_BYTES_MAX));
  }
  return found;
}

/**
 * Reads the file up to its first bytes that are not UTF-8, which may come long after the rows of the preview.
 * @param {File} file
 */
async function samples(file) {
  const [first, second] = new Uint8Array(await file.slice(0, 2).arrayBuffer());
  // Browsers do not decompress zstd.
  if (first === 0x28 && second === 0xb5) return [];
  const isGzip = first === 0x1f && second === 0x8b;
  const reader = (isGzip ? file.stream().pipeThrough(new DecompressionStream("gzip")) : file.stream()).getReader();
  const utf8 = new TextDecoder("utf-8", { fatal: true });
  for (let read = await reader.read(); !read.done; read = await reader.read()) {
    try {
      utf8.decode(read.value, { stream: true });
    } catch {
      await reader.cancel();
      return passages(read.value);
    }
  }
  return [];
}

/**
 * Offers the encodings in which the file's first undecodable lines are valid, and shows those lines in each.
 * @param {HTMLElement} box
 * @param {File | { object: string }} source
 * @param {AbortSignal} signal
 * @param {(encoding: string) => void} choose
 */
export async function offerEncodings(box, source, signal, choose) {
  const lines = source instanceof File ? await samples(source).catch(() => []) : [];
  const choices = ENCODINGS.map(([encoding, language]) => {
    // The lines were split as single bytes.
    const texts = encoding.startsWith("utf-16") ? [] : lines.map((line) => decoded(line, encoding));
    const attributes = { type: "radio", value: encoding, hint: texts.join(" … "), onchange: () => choose(encoding) };
    return texts.every((text) => text !== null && !C1_CONTROL.test(text)) && checkbox(`${language} (${encoding})`, "offered-encoding", attributes);
  });
  if (!signal.aborted) fill(box, h("fieldset", null, h("legend", null, "Choose the encoding in which the text is right"), h("div.choices.encodings", null, choices)));
}
