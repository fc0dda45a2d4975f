// The dialogs that put tables into a share, and set their history and filters.

import { ApiError, admin, path } from "../api.js";
import { isDelta, sourceOf, splitUrl, watchInventory } from "../catalog.js";
import { change, changedEntries, changedFields, isSame, merged, shareBasis } from "../changes.js";
import { retentionNotice } from "../consequences.js";
import { ask, checkbox, fields, form, input, select, textarea } from "../dialog.js";
import { go, h, muted, notice, route, toast } from "../dom.js";
import { plural, sum } from "../format.js";
import { may, mayOpen, sharing } from "../permissions.js";
import { inClicks } from "../remedies.js";
import { outcomeOf } from "./share-outcome.js";
import { nameIn, picker, placeOfSource } from "./share-picker.js";
import { extentOf, filterOf, linesOf, rulesEditor, tableList } from "./share-rules.js";

/** The API's values of the option `rewrite`, by their text in a form. */
const REWRITE_VALUES = { false: false, true: true, never: "never" };

/** The options in a form. Those that are empty are left out. */
function optionsOf(data, rules) {
  const [start, locations] = [data.get("startVersion")?.trim(), linesOf(data.get("allowedLocations") ?? "")];
  return {
    history: data.has("history"),
    rewrite: REWRITE_VALUES[data.get("rewrite")],
    ...Object.fromEntries(["selfContained", "byName", "directoryAccess", "deleteProtection"].map((name) => [name, data.has(name) || undefined])),
    exempt: (!rules.exemption.hidden && data.has("exempt")) || undefined,
    startVersion: /^\d+$/.test(start) ? Number(start) : start || undefined,
    allowedLocations: locations.length ? locations : undefined,
    maintenance: data.get("maintenance")?.trim() || undefined,
    ...rules.read(),
  };
}

/** `offer({ isSource, isDelta })` hides the options that do not apply, and keeps them out of the request. */
function optionFields(rules, options = {}) {
  const ofTables = h("fieldset.fields", null,
    input("Start version", "startVersion", { value: options.startVersion, placeholder: "The first", hint: "History begins at this number, or at current." }),
    checkbox("Follow its name", "byName", { checked: options.byName, hint: "A table that takes its name is shared in its place." }));
  const ofDelta = h("fieldset.fields", null,
    input("Compact and checkpoint every", "maintenance", { value: options.maintenance, placeholder: "Off", hint: "Such as 6h or 1d." }),
    checkbox("Delete protection", "deleteProtection", { checked: options.deleteProtection, hint: "Refuses S3 deletes of the table's live files." }),
    checkbox("Directory access", "directoryAccess", { checked: options.directoryAccess, hint: "Credentials for the whole folder. Needs History and no restriction." }),
    textarea("Allowed locations", "allowedLocations", { rows: 1, value: options.allowedLocations?.join("\n"), placeholder: "None", hint: "Other folders with its files, one per line." }));
  const isUsed = ["startVersion", "byName", "maintenance", "deleteProtection", "directoryAccess", "allowedLocations"].some((name) => options[name]);
  const more = h("details", { open: isUsed, oninput: rules.update }, h("summary", null, "More options"), h("div.stack", null, ofTables, ofDelta));
  const element = h("div.stack", null,
    h("div.fields", { oninput: rules.update },
      checkbox("History", "history", { checked: options.history, hint: "Time travel, streams and change feeds. Exposes deleted rows." }),
      select("Rewrite files", "rewrite", [["false", "Where needed"], ["true", "To plain Parquet"], ["never", "Never"]],
        { value: String(options.rewrite ?? false), hint: "A copy is needed if a client would misread a file, or if it holds withheld data. Never refuses such files." }),
      checkbox("Self-contained files", "selfContained", { checked: options.selfContained, hint: "Plain Parquet with all columns in every file, for tools that read only the file URLs." }),
      rules.exemption),
    rules, more);
  return Object.assign(element, {
    offer({ isSource, isDelta: areDelta, showsMore }) {
      more.open ||= Boolean(showsMore);
      ofTables.hidden = ofTables.disabled = isSource && !options.byName;
      ofDelta.hidden = ofDelta.disabled = !areDelta;
      more.hidden = ofTables.hidden && ofDelta.hidden;
      rules.update();
    },
  });
}

const allowedName = (name) => name.replace(/[\s./\p{Cc}]/gu, "_");
const lastLevel = ({ bucket, location }) => allowedName(location.split("/").at(-1) || bucket);

/** The schema of a source or volume, and the schema and name of each table. The names are those that the protocol allows, each once. */
function placesOf(share, data, { tables, source }) {
  const schemaOf = (natural) => data.get("schema") || (natural ? allowedName(natural) : share?.schemas?.[0]?.name ?? "default");
  const own = schemaOf(source && (source.iceberg?.namespace ?? lastLevel(splitUrl(source.delta))));
  const [taken, spellings] = [new Set(), new Map()];
  const places = tables.map((table) => {
    if (source) return { table, schema: own, name: nameIn(source, table) };
    const [wanted, base] = [schemaOf(table.namespace), allowedName(table.name)];
    const schema = spellings.get(wanted.toLowerCase()) ?? wanted;
    spellings.set(wanted.toLowerCase(), schema);
    let name = base;
    for (let n = 2; taken.has(`${schema}.${name.toLowerCase()}`); n++) name = `${base}_${n}`;
    taken.add(`${schema}.${name.toLowerCase()}`);
    return { table, schema, name };
  });
  return { schema: own, places };
}

/** The request that adds a choice to a share. Without a share, it creates one of this name. */
function addition(share, name, data, choice, rules) {
  const { schema, places } = placesOf(share, data, choice);
  let schemas;
  if (choice.volume) schemas = [{ name: schema, volumes: [{ name: data.get("volume") || lastLevel(choice.volume), ...choice.volume }] }];
  else if (choice.source) schemas = [{ name: schema, source: { ...choice.source, options: optionsOf(data, rules) } }];
  else {
    const options = optionsOf(data, rules);
    schemas = [...Map.groupBy(places, (place) => place.schema)].map(([own, some]) => ({ name: own, tables: some.map((place) => ({ ...sourceOf(place.table), name: place.name, options })) }));
  }
  if (!schemas.length) throw new ApiError("no table is selected");
  if (!share) return ["POST", "/shares", { name, description: data.get("description") ?? "", schemas }];
  const items = (field) => schemas.flatMap((one) => (one[field] ?? []).map((item) => ({ schema: one.name, ...item })));
  return ["PATCH", path`/shares/${share.name}`, { add: items("tables"), addVolumes: items("volumes"), addSources: choice.source ? [{ schema, source: schemas[0].source }] : [] }];
}

const laterTables = (source) => `the tables that are created in ${placeOfSource(source)} later`;

/** Opens a form that adds `choice()` to `share()`, or to a new share. `content(update)` gives its first fields. */
function addForm(title, verb, share, choice, content) {
  const update = () => {
    const { tables, source, volume } = choice();
    options.hidden = Boolean(volume);
    options.offer({ isSource: Boolean(source), isDelta: source ? !source.iceberg : tables.length > 0 && tables.every(isDelta) });
    outcome.update();
  };
  const rules = rulesEditor(() => choice().tables, share, () => outcome.update());
  const options = optionFields(rules);
  const unusedName = `new-${crypto.getRandomValues(new Uint32Array(1))}`;
  const outcome = outcomeOf({
    share,
    size: () => choice().tables.length,
    request(data, { tables, source, volume } = choice()) {
      const isChosen = source || volume ? source?.iceberg || /^s3a?:\/\/./.test(data.get("folder")) : tables.length > 0;
      return isChosen ? addition(share(), data.get("name") || unusedName, data, choice(), rules) : undefined;
    },
    statement(isShared, { tables, source, volume } = choice()) {
      if (volume) return ["Recipients can list and read ", h("strong", null, "every file in the folder"), ", also those that are added later. No filter or mask applies."];
      if (!source && !tables.length) return "No table is selected.";
      const { places } = placesOf(share(), new FormData(dialog.querySelector("form")), choice());
      const shared = places.filter(({ schema, name }) => isShared(`${schema}.${name}`));
      const parts = [shared.length > 0 && tableList(shared), source && laterTables(source)].filter(Boolean);
      return parts.length ? [`From ${parts.join(" and ")}, recipients get `, rules.extent()] : "Recipients get nothing yet.";
    },
  });
  const dialog = form(title, [content(update), options], verb, async (data) => {
    const [name, { tables, source, volume }] = [share()?.name ?? data.get("name"), choice()];
    await change(...addition(share(), name, data, choice(), rules), share() && shareBasis(share()));
    toast(`${volume ? "Volume" : source ? placeOfSource(source) : plural(tables.length, "table")} added to ${name}.`);
    go(mayOpen("shares", name) ? route(["shares", name]) : undefined);
  }, { isWide: true, footer: outcome });
  update();
}

const schemaInput = () => input("Schema", "schema", { placeholder: "Each table's namespace", hint: "Recipients see SHARE.SCHEMA.TABLE." });

function pickingForm(title, verb, share, names) {
  let onChange;
  const { element, choice } = picker(share, () => onChange?.());
  addForm(title, verb, () => share, choice, (update) => {
    onChange = update;
    return [names, element];
  });
}

export const createShare = () => pickingForm("Create share", "Create share", undefined, fields(input("Name", "name", { required: true }), schemaInput(), input("Description", "description")));

export const addTables = (share) => pickingForm(`Add tables to ${share.name}`, "Add", share, schemaInput());

export async function shareTable(table) {
  const { shares } = mayOpen("shares") && may(sharing("UpdateShare")) ? await admin("GET", "/shares") : { shares: [] };
  const name = input("Name of the new share", "name", { required: true });
  const chosen = () => shares.find((share) => share.name === target.querySelector("select").value);
  const showName = () => (name.hidden = name.querySelector("input").disabled = Boolean(chosen()));
  const target = select("Share", "share", [...(may(sharing("CreateShare")) ? [["", "A new share"]] : []), ...shares.map((share) => share.name)], { oninput: showName });
  showName();
  addForm(`Share ${table.name}`, "Share", chosen, () => ({ tables: [table] }), (update) => {
    target.addEventListener("input", update);
    return fields(target, name, schemaInput());
  });
}

/** The values that turn the parts of a rule, and the options of a table, off. */
const NO_RULE = { excludeColumns: [], masks: {}, rowFilter: "", partitionFilter: "" };
const NO_OPTIONS = { ...NO_RULE, columns: [], absentColumns: [], history: false, startVersion: 0, byName: false, rewrite: false, selfContained: false, exempt: false,
  maintenance: "off", deleteProtection: false, directoryAccess: false, allowedLocations: [] };
const completed = (unset) => (given) => Object.fromEntries(Object.entries(unset).map(([name, value]) => [name, given?.[name] ?? value]));

/** The options of a table, and of a schema's source, without the share's rule. */
export const declared = (table) => table?.declaredOptions ?? table?.options ?? {};
export const declaredOfSource = (schema) => schema?.sourceOwnOptions ?? schema?.source?.options ?? {};

/** The user's edits, as a change of a table's present options. */
function alteration(old, edited, present, isReopened) {
  const [shown, wanted, now] = [old, edited, present].map(completed(NO_OPTIONS));
  const result = merged(shown, wanted, now);
  // An empty list stands for all columns.
  if (wanted.columns.length && now.columns.length) {
    if (!shown.columns.length) result.columns = wanted.columns.filter((name) => now.columns.includes(name));
    if (!result.columns.length) throw new ApiError("together with the other change, no column is left", { remedy: "click Cancel, and open the options again" });
  }
  // Only what was changed is sent: setting a filter again would open a table that a schema change has closed.
  const options = { ...changedFields(now, result), ...(isReopened && completed({ ...NO_RULE, columns: [] })(result)) };
  if (options.masks) options.masks = { ...changedEntries(now.masks, result.masks, "off"), ...result.masks };
  const absent = result.absentColumns.filter((name) => Object.hasOwn(result.masks, name) || result.excludeColumns.includes(name));
  if (absent.length && ["columns", ...Object.keys(NO_RULE)].some((name) => name in options)) options.absentColumns = absent;
  return options;
}

/** Opens the form that changes the options of `target`, a `{ schema, name }`. `optionsIn(share)` finds them, and `subject` says what they are for. */
function optionsForm(share, target, { tables, optionsIn, subject, kind, intro }) {
  const old = optionsIn(share);
  const rules = rulesEditor(tables, () => share, () => outcome.update(), old);
  const options = optionFields(rules, old);
  const edits = (data, now) => alteration(old, optionsOf(data, rules), optionsIn(now), data.has("reopen"));
  const isEmpty = (edited) => !Object.keys(edited).length;
  // Somebody else may have made the same edit, and an empty change is refused.
  const body = (edited, now) => (isEmpty(edited) ? { description: now.description ?? "" } : { alter: [{ ...target, options: edited }] });
  const url = path`/shares/${share.name}`;
  const outcome = outcomeOf({
    share: () => share,
    size: () => tables().length,
    request: (data, edited = edits(data, share)) => (isEmpty(edited) ? undefined : ["PATCH", url, body(edited, share)]),
    statement: () => [`From ${subject}, recipients get `, rules.extent()],
    hasReaders: true,
  });
  form(`Options of ${target.schema}.${target.name ?? "*"}`, [intro, options], "Save", async (data) => {
    const released = old.history && !data.has("history") && await retentionNotice(share.name, `Those of the earlier versions of ${subject}`);
    if (released) await ask("Delete data?", released, "Change and delete", { isDangerous: true });
    if (!isEmpty(edits(data, share))) await change("PATCH", url, (now) => body(edits(data, now), now), shareBasis(share), undefined, outcome.vet);
    go();
  }, { isWide: true, footer: outcome });
  options.offer(kind);
  outcome.update();
  return rules;
}

const schemaIn = (share, schema) => share.schemas?.find(({ name }) => name === schema);

export function editOptions(share, schema, table, { showsMore } = {}) {
  optionsForm(share, { schema, name: table.name }, {
    tables: () => [table],
    optionsIn: (now) => declared(schemaIn(now, schema)?.tables?.find(({ name }) => name === table.name)),
    subject: table.name,
    kind: { isSource: false, isDelta: isDelta(table), showsMore },
    intro: table.closed && !table.view && [notice("warn", inClicks(table.closed, share.diagnostics)), checkbox("Open the table again", "reopen", { hint: "Check the columns and filters in the preview first." })],
  });
}

export function editSource(share, schema) {
  const { true: discovered = [], false: named = [] } = Object.groupBy(schema.tables ?? [], (table) => Boolean(table.discovered));
  // A source that shares no table yet takes its columns from one that it withholds.
  let tables = discovered;
  const rules = optionsForm(share, { schema: schema.name }, {
    tables: () => tables,
    optionsIn: (now) => declaredOfSource(schemaIn(now, schema.name)),
    subject: `the present and future tables of ${placeOfSource(schema.source)}`,
    kind: { isSource: true, isDelta: !schema.source.iceberg },
    intro: named.length > 0 && notice("warn", `What you change also applies to the tables that were added to this schema by name: ${tableList(named)}.`),
  });
  if (discovered.length) return;
  watchInventory((found) => {
    tables = found.tables.filter((table) => !table.isView && nameIn(schema.source, table));
    rules.update();
  });
}

export const maskLines = (masks = {}) => Object.entries(masks).map((mask) => mask.join("="));

function masksOf(text, old) {
  const stored = new Map(Object.entries(old).map((mask) => [mask.join("="), mask]));
  const masks = new Map();
  for (const line of linesOf(text)) {
    const [name, mask] = stored.get(line) ?? line.match(/^\s*([^=]+?)\s*=\s*(.+)$/)?.slice(1) ?? [];
    if (!name) throw new ApiError(`the mask "${line}" is not written as COLUMN=MASK`);
    if (masks.has(name)) throw new ApiError(`the column "${name}" has two masks`);
    masks.set(name, mask);
  }
  return Object.fromEntries(masks);
}

export function editRule(share) {
  const whole = completed({ ...NO_RULE, absentColumns: [] });
  const old = whole(share.rule);
  const area = (label, name, value, hint) => textarea(label, name, { rows: 2, value, placeholder: "None", hint });
  const ruleOf = (data) => {
    const [rowFilter, partitionFilter] = ["rowFilter", "partitionFilter"].map((name) => filterOf(data.get(name), old[name]));
    const [excludeColumns, absentColumns] = ["excludeColumns", "absentColumns"].map((name) => linesOf(data.get(name)));
    return whole({ rowFilter, partitionFilter, excludeColumns, absentColumns, masks: masksOf(data.get("masks"), old.masks) });
  };
  const body = (wanted, now, rule = merged(old, wanted, whole(now.rule))) => ({ rule: { ...rule, masks: changedEntries(now.rule?.masks, rule.masks, "off") } });
  const url = path`/shares/${share.name}`;
  const outcome = outcomeOf({
    share: () => share,
    size: () => sum(share.schemas ?? [], (schema) => schema.tables?.length),
    request: (data) => (isSame(ruleOf(data), old) ? undefined : ["PATCH", url, body(ruleOf(data), share)]),
    statement() {
      try {
        return ["The rule lets recipients have ", h("strong", null, extentOf(ruleOf(new FormData(dialog.querySelector("form"))))), ". A table's own options can withhold more."];
      } catch {
        return "A mask is incomplete.";
      }
    },
    hasReaders: true,
  });
  const dialog = form(`Rule of ${share.name}`, [
    muted("It applies to every table of the share, also to those added later, besides their own options. A table that it does not fit is not shared."),
    area("Row filter", "rowFilter", old.rowFilter, "SQL, such as region = current_recipient('region')."),
    area("Partition filter", "partitionFilter", old.partitionFilter, "On partition columns; it selects whole files."),
    fields(
      area("Masks", "masks", maskLines(old.masks).join("\n"), "One on each line, such as email=hash, card=last:4 or born=year."),
      area("Excluded", "excludeColumns", old.excludeColumns.join("\n"), "Columns that are never shared, one on each line."),
      area("May be absent", "absentColumns", old.absentColumns.join("\n"), "Masked or excluded columns that a table need not have.")),
  ], "Save", async (data) => {
    const wanted = ruleOf(data);
    await change("PATCH", url, (now) => body(wanted, now), shareBasis(share), undefined, outcome.vet);
    go();
  }, { isWide: true, footer: outcome });
  outcome.update();
}
