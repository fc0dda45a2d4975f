// Makes a table of a file. The server keeps nothing between requests, so each check and the import itself upload it.

import { ApiError, admin, catalog, listBuckets, path, s3, unlessDenied } from "../api.js";
import { catalogPath, deltaTable, ensureNamespace, ensureWarehouse, findTable, forgetInventory, icebergTable, isDelta, isMissing, isNamed, keyOf, listWarehouses, routeOf, sourceOf } from "../catalog.js";
import { ask, checkbox, fields, filePicker, input, select, suggesting, whileBusy } from "../dialog.js";
import { actions, card, errorNotice, fill, h, heading, live, meter, muted, notice, toast } from "../dom.js";
import { bytes, plural } from "../format.js";
import { may, mayCreateTables, mayOpen } from "../permissions.js";
import { inClicks } from "../remedies.js";
import { rowGrid } from "../rows.js";
import { sendFile } from "../upload.js";
import { shareNames, sharesByTable } from "./browser.js";
import { answerButtons, asksForEncoding, offerEncodings } from "./import-questions.js";
import { TYPES, consequenceNotices, finish, sharedNotice } from "./table-edits.js";

const BYTES_MAX = 1 << 30;
const MODES = [["", "Create a table"], ["append", "Append rows"], ["overwrite", "Replace all rows"]];
const FORMATS = [["iceberg", "Iceberg"], ["named-delta", "Delta"], ["delta", "Delta, in a folder without a name"]];
const HEADERS = [["", "Detect"], ["header", "First row has names"], ["no-header", "First row is data"]];
/** The options of `lakeport table import`, with their labels. */
const TEXTS = [["delimiter", "Delimiter"], ["quote", "Quote"], ["escape", "Quote escape"], ["encoding", "Encoding"], ["decimal-separator", "Decimal separator"],
  ["date-format", "Date format"], ["null", "Null text"], ["sheet", "Sheet"], ["skip-rows", "Rows to skip"], ["skip-footer", "Footer rows"],
  ["hidden", "Hidden cells", [["", "Ask"], ["skip", "Skip"], ["include", "Include"]]], ["columns", "Column names"], ["partition-by", "Partition by"], ["kms-key", "KMS key"]];
const SWITCHES = [["keep-all-rows", "Keep total and empty rows"], ["pad-rows", "Pad short rows"], ["accept-cells", "Accept error, merged and uncalculated cells"],
  ["add-columns", "Add new columns"], ["yes", "Allow an empty table"]];
const REPEATABLE = ["date-format", "null"];
/** Options about the table. The others answer questions about one file, and do not hold for the next. */
const KEPT = ["partition-by", "kms-key", "add-columns"];
const LABELS = new Map([...MODES, ...HEADERS, ...TEXTS, ...SWITCHES, ["type", "Column types"]]);

/** `source` is a file, or `{ name, object }`. The result or the error has `notes` to show. */
async function run(source, parameters, status, signal) {
  let sent = 0;
  const progress = (more) => fill(status, (sent += more) < source.size ? [meter("Upload", sent / source.size), muted(`${bytes(sent)} of ${bytes(source.size)}`)] : muted("Reading the file…"));
  if (source.size > BYTES_MAX) throw new ApiError(`the file ${source.name} is larger than ${bytes(BYTES_MAX)}`, { remedy: "split it, or run lakeport table import" });
  if (source.object) parameters.append("object", source.object);
  else parameters.set("stdin-name", source.name);
  progress(0);
  const request = await sendFile("POST", `/import?${parameters}`, source.object ? null : source, { progress, signal }).finally(() => fill(status));
  const { error, ...result } = JSON.parse(request.responseText);
  const [{ earlierWarnings = [], warnings = earlierWarnings, notes = [], diagnostics }, page] = [error ?? result, { labels: LABELS, fileName: source.name }];
  const worded = (text) => inClicks(text, diagnostics, page);
  const shown = [warnings.map((text) => notice("warn", worded(text))), notes.map((text) => h("p.muted", null, worded(text)))];
  if (error) throw Object.assign(new ApiError(worded(error.message), { code: error.code, remedy: worded(error.remedy), diagnostics: diagnostics ?? [] }), { notes: shown });
  return { ...result, notes: shown };
}

/** The columns of an existing table that can get another type. */
async function simpleColumns(table) {
  const { metadata, schemaString } = await (isDelta(table) ? admin("POST", "/tables/describe", sourceOf(table)) : catalog("GET", catalogPath(table)));
  const schema = metadata ? metadata.schemas.find((one) => one["schema-id"] === metadata["current-schema-id"]) : JSON.parse(schemaString);
  return schema.fields.filter(({ type }) => typeof type === "string");
}

/** Asks before an import replaces the rows of a table, or converts those of one that is or may be shared. `plan` is the result of its check. True if it asked. */
async function confirmShared(table, plan, isOverwrite) {
  if (plan.basedOn === "none") return false;
  const shares = shareNames((await sharesByTable()).get(keyOf(isNamed(table) ? await findTable(table) : table)));
  if (!isOverwrite && !shares.length && mayOpen("shares") && !plan.consequences?.length) return false;
  await ask(isOverwrite ? `Replace all rows of ${table.name}?` : `Change column types of ${table.name}?`, [
    isOverwrite && h("p", null, `The table will have only the ${plural(plan.rows, "row")} of this file. Its present rows are lost once their version is expired or vacuumed; until the next write, Undo last import brings them back.`), plan.changes.map((text) => h("p", null, text)),
    sharedNotice(shares, "Recipients get the change as a new version, and the rules of each share are kept."), consequenceNotices(plan),
  ], isOverwrite ? "Replace all rows" : "Convert and append");
  return true;
}

/** The names are joined into one path, in which a slash would move the rest of a name into the next one. */
function checkNames({ bucket, warehouse, namespace, table }) {
  const [label, name] = Object.entries({ bucket, warehouse, namespace, table }).find(([, text]) => text?.includes("/")) ?? [];
  const remedy = label === "bucket" ? "enter only the bucket there, and the folder before the table's name, as in FOLDER/TABLE" : "choose a name without one";
  if (name) throw new ApiError(`the ${label} name "${name}" has a slash`, { remedy });
}

async function createParents({ bucket, warehouse, namespace }) {
  // The refusal of a HEAD has no message.
  if (bucket) return await isMissing(s3("GET", `${path`/${bucket}`}?list-type=2&max-keys=0`)) && s3("PUT", path`/${bucket}`);
  await ensureWarehouse(warehouse, "choose another warehouse, or Delta in a folder");
  await ensureNamespace(warehouse, namespace);
}

export async function importPage(_, given) {
  const [warehouses, buckets] = (await Promise.all([listWarehouses(), may("s3:ListAllMyBuckets") ? unlessDenied(listBuckets(), []) : []])).map((all) => all.map(({ name }) => name));
  const [status, problem, typeFields, types, leaving] = [h("div.stack.tight"), h("div.stack.tight"), fields(), new Map(), new AbortController()];
  const encodings = h("div.stack");
  let source, plan;
  const value = (name) => form.elements[name].value;
  const target = () => (value("format") === "delta" ? deltaTable(value("bucket"), value("table"))
    : { ...icebergTable(value("bucket"), value("namespace"), value("table")), ...(value("format") === "named-delta" && { sourceType: "delta" }) });
  const parameters = (isDry) => {
    const [data, { namespace }] = [new FormData(form), target()];
    if (!isDry || value("mode")) checkNames(target());
    const all = [
      ["format", isDelta(target()) ? "delta" : "iceberg"],
      ...[isDry && "dry-run", value("mode"), value("first")].filter(Boolean).map((name) => [name, "on"]),
      ...[...TEXTS, ...SWITCHES].flatMap(([name]) => data.getAll(name).map((text) => [name, text])),
      ...[...types].map(([column, type]) => ["type", type && `${column}=${type}`]),
      [isNamed(target()) ? "table" : "location", (!isDry || value("mode")) && [value("bucket"), namespace, value("table")].filter((part) => part != null).join("/")],
    ];
    return new URLSearchParams(all.filter(([, text]) => text));
  };

  const typeField = ({ name, type }) =>
    suggesting(name, null, TYPES, { value: types.get(name), placeholder: type, "aria-label": `Type of ${name}`, oninput: (event) => types.set(name, event.target.value.trim()) });
  const showTypes = (columns) => typeFields.contains(document.activeElement) || fill(typeFields, columns.map(typeField));
  // A remedy may name a column's type before any check has found the columns.
  const offerTypes = async (error, signal) => {
    const known = value("mode") ? await simpleColumns(target()).catch(() => []) : [];
    const named = error.remedy?.includes(LABELS.get("type")) && /column '(.+?)'(?::| )/.exec(error.message)?.[1];
    const others = [...new Set([...types.keys(), named])].filter((name) => name && !known.some((column) => column.name === name));
    if (signal.aborted) return;
    if (known.length || !typeFields.firstChild) showTypes([...known, ...others.map((name) => ({ name }))]);
    if (encodings.firstChild || error.diagnostics?.some(({ code }) => code === "ImportAnswer")) return;
    typeFields.parentNode.open ||= Boolean(named);
    options.open ||= [...TEXTS, ...SWITCHES].some(([, label]) => error.remedy?.includes(`“${label}”`));
  };
  const answer = ({ option, value: text }) => {
    const control = [...options.querySelectorAll(`[name="${option}"]`)].at(-1);
    if (option === "type") {
      const at = text.lastIndexOf("=");
      types.set(text.slice(0, at), text.slice(at + 1));
      fill(typeFields);
    } else if (!control) form.elements.first.value = option;
    else if (control.type === "checkbox") control.checked = true;
    else if (control.value && REPEATABLE.includes(option)) {
      const another = input(LABELS.get(option), option);
      another.querySelector("input").value = text;
      control.parentNode.after(another);
    } else control.value = text;
    check();
  };
  const explain = (error) => [errorNotice(error), answerButtons(error.diagnostics ?? [], LABELS, answer), error.notes];
  const offer = async (error, signal) => {
    if (!encodings.firstChild && asksForEncoding(error.diagnostics ?? [])) await offerEncodings(encodings, source, signal, (name) => (form.elements.encoding.value = name));
    await offerTypes(error, signal);
  };
  const checked = live(async (signal) => run(source, parameters(true), status, AbortSignal.any([signal, leaving.signal])).then((result) => {
    const { schema, preview, rows, notes } = result;
    if (!signal.aborted) plan = result;
    showTypes(schema);
    submit.disabled = signal.aborted;
    return [h("strong", null, `${plural(rows, "row")} and ${plural(schema.length, "column")}`), notes,
      rowGrid({ columns: schema.map(({ name }) => name), types: schema.map(({ type }) => type), rows: preview, complete: preview.length === rows })];
  }, (error) => offer(error, signal).then(() => explain(error))));
  const check = (event) => {
    form.elements.namespace.parentNode.hidden = form.elements.namespace.disabled = value("format") === "delta";
    form.elements["add-columns"].disabled = !value("mode");
    fill(problem);
    // The name of a new table does not change how the file is read.
    if (!value("mode") && ["bucket", "namespace", "table"].includes(event?.target.name)) return;
    submit.disabled = true;
    checked.update();
  };
  const choose = (file) => {
    source = file;
    types.clear();
    fill(typeFields);
    fill(encodings);
    for (const control of options.querySelectorAll("[name]")) {
      if (!KEPT.includes(control.name)) Object.assign(control, control.type === "checkbox" ? { checked: false } : { value: "" });
    }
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
      if (value("mode") === "overwrite" || plan.changes.length) {
        // Only the version that was checked is replaced.
        all.append("if-version", plan.basedOn);
        if (await confirmShared(table, plan, value("mode") === "overwrite")) all.set("yes", "on");
      }
      // It goes on when the user opens another page.
      const done = await run(file, all, problem, new AbortController().signal).finally(forgetInventory);
      const [text, warnings] = [`Imported ${plural(done.rows, "row")} into ${table.name}.`, done.changes.length ? done.warnings.filter((one) => !plan.warnings.includes(one)) : []];
      if (form.isConnected) finish(text, { ...done, warnings }, `${routeOf(table)}?tab=Preview`);
      else toast(text);
    }).catch((error) => {
      if (!form.isConnected) return toast(`The import failed: ${error.message}`);
      if (error.code === "Changed") check();
      fill(problem, explain(error));
    });
  };

  const picker = filePicker("Drop a CSV, Excel, Parquet or JSON file here", choose);
  const submit = h("button.primary", { type: "submit" }, "Import");
  const isPlainBucket = buckets.includes(given.bucket) && !warehouses.includes(given.bucket);
  const form = h("form.stack", { hidden: true, onsubmit, onchange: (event) => event.target.type !== "search" && check(event) },
    card("Check the data", [status, encodings, checked,
      h("details", null, h("summary", null, "Column types"), typeFields),
      h("details", null, h("summary", null, "Options"), h("div.stack", null,
        fields(select("Header", "first", HEADERS), TEXTS.map(([name, label, choices]) => (choices ? select(label, name, choices) : input(label, name, { placeholder: "Default" })))),
        fields(SWITCHES.map(([name, label]) => checkbox(label, name)))))]),
    card("Choose the table", [fields(
      select("Action", "mode", MODES.filter(([mode]) => mode || mayCreateTables()), { value: given.mode }),
      select("Format", "format", FORMATS, { value: given.format ?? (isPlainBucket ? "delta" : "iceberg") }),
      suggesting("Warehouse or bucket", "bucket", [...new Set([...warehouses, ...buckets])], { required: true, value: given.bucket ?? warehouses[0] ?? "lake", hint: "Created if it is missing." }),
      input("Namespace", "namespace", { required: true, value: given.namespace ?? "default" }),
      input("Table", "table", { required: true, value: given.name })), problem, actions(submit)]));
  const options = typeFields.parentNode.nextSibling;
  addEventListener("hashchange", () => leaving.abort(), { once: true });
  if (given.object) choose({ name: given.object.split("/").at(-1), object: given.object });
  return [heading("Import a file", { subtitle: `Up to ${bytes(BYTES_MAX)}. Nothing is written until you click Import.` }), picker, form];
}
