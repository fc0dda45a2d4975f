// Makes a table of a file. The server keeps nothing between requests, so each check and the import itself upload it.

import { ApiError, catalog, listBuckets, path, s3, unlessDenied } from "../api.js";
import { deltaTable, forgetInventory, icebergTable, listWarehouses, routeOf } from "../catalog.js";
import { checkbox, fields, filePicker, input, select, suggesting, whileBusy } from "../dialog.js";
import { actions, card, errorNotice, fill, go, h, heading, live, meter, muted, notice, toast } from "../dom.js";
import { bytes, plural } from "../format.js";
import { inClicks } from "../remedies.js";
import { rowGrid } from "../rows.js";
import { sendFile } from "../upload.js";

const BYTES_MAX = 1 << 30;
const TYPES = ["string", "long", "int", "double", "decimal(18,2)", "boolean", "date", "timestamp"];
const MODES = [["", "Create a table"], ["append", "Append rows"], ["overwrite", "Replace all rows"]];
const HEADERS = [["", "Detect"], ["header", "First row has names"], ["no-header", "First row is data"]];
/** The options of `lakeport table import`, with their labels. */
const TEXTS = [["delimiter", "Delimiter"], ["quote", "Quote"], ["escape", "Quote escape"], ["encoding", "Encoding"], ["decimal-separator", "Decimal separator"],
  ["date-format", "Date format"], ["null", "Null text"], ["sheet", "Sheet"], ["skip-rows", "Rows to skip"], ["skip-footer", "Footer rows"],
  ["columns", "Column names"], ["partition-by", "Partition by"], ["kms-key", "KMS key"]];
const SWITCHES = [["keep-all-rows", "Keep total and empty rows"], ["pad-rows", "Pad short rows"], ["add-columns", "Add new columns"]];
const LABELS = new Map([...MODES, ...HEADERS, ...TEXTS, ...SWITCHES, ["type", "Column types"]]);

/** `source` is a file, or `{ name, object }`. The result or the error has `notes` to show. */
async function run(source, parameters, status, signal) {
  let sent = 0;
  const progress = (more) => fill(status, (sent += more) < source.size ? [meter("Upload", sent / source.size), muted(`${bytes(sent)} of ${bytes(source.size)}`)] : muted("Reading the file…"));
  if (source.size > BYTES_MAX) throw new ApiError(`the file ${source.name} is larger than ${bytes(BYTES_MAX)}`, { remedy: "split it, or run lakeport table import" });
  if (source.object) parameters.append("object", source.object);
  progress(0);
  const request = await sendFile("POST", `/import?${parameters}`, source.object ? null : source, { progress, signal }).finally(() => fill(status));
  const { error, ...result } = JSON.parse(request.responseText);
  const [{ earlierWarnings = [], warnings = earlierWarnings, notes = [], diagnostics }, page] = [error ?? result, { labels: LABELS, fileName: source.name }];
  const worded = (text) => inClicks(text, diagnostics, page);
  const shown = [warnings.map((text) => notice("warn", worded(text))), notes.map((text) => h("p.muted", null, worded(text)))];
  if (error) throw Object.assign(new ApiError(worded(error.message), { remedy: worded(error.remedy) }), { notes: shown });
  return { ...result, notes: shown };
}

const explain = (error) => [errorNotice(error), error.notes];

/** What the user may not see is taken to exist: the import then reports what is missing. */
async function createParents({ bucket, warehouse, namespace }) {
  const isMissing = (request) => unlessDenied(request, null).then(() => false, (error) => error.status === 404 || Promise.reject(error));
  if (bucket) return await isMissing(s3("HEAD", path`/${bucket}`)) && s3("PUT", path`/${bucket}`);
  if (await isMissing(catalog("GET", path`/warehouses/${warehouse}`))) {
    await catalog("POST", "/warehouses", { name: warehouse }).catch((error) =>
      Promise.reject(error.status === 409 ? new ApiError(`${warehouse} is a plain bucket`, { remedy: "choose another warehouse, or the format Delta" }) : error));
  }
  const levels = [];
  for (const level of namespace.split(".")) {
    levels.push(level);
    if (await isMissing(catalog("GET", path`/${warehouse}/namespaces/${levels.join("\x1f")}`))) await catalog("POST", path`/${warehouse}/namespaces`, { namespace: levels });
  }
}

export async function importPage(_, given) {
  const [warehouses, buckets] = (await Promise.all([listWarehouses(), unlessDenied(listBuckets(), [])])).map((all) => all.map(({ name }) => name));
  const [status, problem, typeFields, types, leaving] = [h("div.stack.tight"), h("div.stack.tight"), fields(), new Map(), new AbortController()];
  let source;
  const value = (name) => form.elements[name].value;
  const target = () => (value("format") === "delta" ? deltaTable(value("bucket"), value("table")) : icebergTable(value("bucket"), value("namespace"), value("table")));
  const parameters = (isDry) => {
    const [data, { namespace }] = [new FormData(form), target()];
    const all = [
      ["format", value("format")],
      ...[isDry && "dry-run", value("mode"), value("first")].filter(Boolean).map((name) => [name, "on"]),
      ...[...TEXTS, ...SWITCHES].map(([name]) => [name, data.get(name)]),
      ...[...types].map(([column, type]) => ["type", !value("mode") && type && `${column}=${type}`]),
      ["table", (!isDry || value("mode")) && [value("bucket"), namespace, value("table")].filter((part) => part != null).join("/")],
    ];
    return new URLSearchParams(all.filter(([, text]) => text));
  };

  const typeField = ({ name, type }) =>
    suggesting(name, null, TYPES, { value: types.get(name), placeholder: type, "aria-label": `Type of ${name}`, oninput: (event) => types.set(name, event.target.value.trim()) });
  const checked = live((signal) => run(source, parameters(true), status, AbortSignal.any([signal, leaving.signal])).then(({ schema, preview, rows, notes }) => {
    if (!typeFields.contains(document.activeElement)) fill(typeFields, schema.map(typeField));
    submit.disabled = signal.aborted;
    return [h("strong", null, `${plural(rows, "row")} and ${plural(schema.length, "column")}`), notes,
      rowGrid({ columns: schema.map(({ name }) => name), types: schema.map(({ type }) => type), rows: preview, complete: preview.length === rows })];
  }, explain));
  const check = (event) => {
    form.elements.namespace.parentNode.hidden = form.elements.namespace.disabled = value("format") === "delta";
    form.elements["add-columns"].disabled = !(typeFields.parentNode.hidden = Boolean(value("mode")));
    fill(problem);
    // The name of a new table does not change how the file is read.
    if (!value("mode") && ["bucket", "namespace", "table"].includes(event?.target.name)) return;
    submit.disabled = true;
    checked.update();
  };
  const choose = (file) => {
    source = file;
    types.clear();
    if (!value("mode")) form.elements.table.value = given.name ?? file.name.replace(/(\.[a-z]\w*)+$/i, "").toLowerCase().replace(/[^\p{L}\p{N}]+/gu, "_");
    fill(picker.firstChild, file.name, file.size != null && ` (${bytes(file.size)})`);
    picker.classList.add("chosen");
    form.hidden = false;
    check();
  };
  const onsubmit = (event) => {
    event.preventDefault();
    whileBusy(submit, async () => {
      const [table, all, file] = [target(), parameters(false), source];
      if (!value("mode")) await createParents(table);
      // It goes on when the user opens another page.
      const { rows } = await run(file, all, problem, new AbortController().signal).finally(forgetInventory);
      toast(`Imported ${plural(rows, "row")} into ${table.name}.`);
      if (form.isConnected) go(`${routeOf(table)}?tab=Preview`);
    }).catch((error) => (form.isConnected ? fill(problem, explain(error)) : toast(`The import failed: ${error.message}`)));
  };

  const picker = filePicker("Drop a CSV, Excel, Parquet or JSON file here", choose);
  const submit = h("button.primary", { type: "submit" }, "Import");
  const isPlainBucket = buckets.includes(given.bucket) && !warehouses.includes(given.bucket);
  const form = h("form.stack", { hidden: true, onsubmit, onchange: (event) => event.target.type !== "search" && check(event) },
    card("Check the data", [status, checked,
      h("details", null, h("summary", null, "Column types"), typeFields),
      h("details", null, h("summary", null, "Options"), h("div.stack", null,
        fields(select("Header", "first", HEADERS), TEXTS.map(([name, label]) => input(label, name, { placeholder: "Default" }))),
        fields(SWITCHES.map(([name, label]) => checkbox(label, name)))))]),
    card("Choose the table", [fields(
      select("Action", "mode", MODES, { value: given.mode }),
      select("Format", "format", [["iceberg", "Iceberg"], ["delta", "Delta"]], { value: given.format ?? (isPlainBucket ? "delta" : "iceberg") }),
      suggesting("Warehouse or bucket", "bucket", [...new Set([...warehouses, ...buckets])], { required: true, value: given.bucket ?? warehouses[0] ?? "lake", hint: "Created if it is missing." }),
      input("Namespace", "namespace", { required: true, value: given.namespace ?? "default" }),
      input("Table", "table", { required: true, value: given.name })), problem, actions(submit)]));
  addEventListener("hashchange", () => leaving.abort(), { once: true });
  if (given.object) choose({ name: given.object.split("/").at(-1), object: given.object });
  return [heading("Import a file", { subtitle: `Up to ${bytes(BYTES_MAX)}. Nothing is written until you click Import.` }), picker, form];
}
