// The one way in which pages save an edit: on the revision that they showed, and after a question if it widens access.

import { ApiError, CONFIRMED, admin, askToConfirm, path } from "./api.js";
import { ask } from "./dialog.js";
import { bullets, go, h, muted, notice } from "./dom.js";
import { inLocalTime } from "./format.js";
import { inClicks } from "./remedies.js";
import { groupedEffects, groupedNames } from "./summary.js";

/** The routes that can change access. The server plans them below /plan. */
const PLANNED = /^\/((shares|recipients|tokens|users|user-groups|policies|keys|config)(\/|$)|buckets\/[^/]+\/policy$)/;
/** Fields that change without an edit. */
const VOLATILE = /^(revision|updatedAt|changedAt|lastUsedAt|lastUsedFrom|usedBytes|warnings|problems|diagnostics|tokens|tokenCount|publishedVersions|tableStates|noticeSetAt|requiredProperties|singleValuedProperties)$/;

export const isSame = (a, b) => JSON.stringify(a) === JSON.stringify(b);
const isRecord = (value) => value != null && typeof value === "object" && !Array.isArray(value);
const keysOf = (...records) => [...new Set(records.flatMap((record) => Object.keys(record ?? {})))];
const field = (record, key) => (Object.hasOwn(record ?? {}, key) ? record[key] : undefined);

/** What an edit is based on: the object as the page showed it, and its admin URL or a function that reads it again. */
export const basisOf = (shown, source) => ({ seen: shown, reread: typeof source === "string" ? () => admin("GET", source) : source });
export const shareBasis = (share) => basisOf(share, path`/shares/${share.name}`);
export const recipientBasis = (recipient) => basisOf(recipient, path`/recipients/${recipient.name}`);

/** The basis of a PUT that must not replace anything. */
export const ABSENT = Object.freeze({ seen: { revision: 0 } });

/** `now` with the edits that lead from `shown` to `wanted`. Lists are sets. Where both changed one value, `wanted` wins. */
export function merged(shown, wanted, now) {
  if (isSame(shown, wanted)) return now;
  if (isSame(shown, now)) return wanted;
  if (Array.isArray(wanted) && Array.isArray(now)) {
    return [...new Set([...now, ...wanted])].filter((item) => !shown?.includes(item) || (wanted.includes(item) && now.includes(item)));
  }
  if (!isRecord(wanted) || !isRecord(now)) return wanted;
  const entries = keysOf(now, wanted).map((key) => [key, merged(field(shown, key), field(wanted, key), field(now, key))]);
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

/** The fields of `wanted` that differ from `now`. */
export const changedFields = (now, wanted) => Object.fromEntries(Object.entries(wanted).filter(([key, value]) => !isSame(value, field(now, key))));

/** For a map that a request updates by key: the entries that differ, with `removal` for those that are gone. */
export const changedEntries = (now, wanted, removal) => changedFields(now, { ...Object.fromEntries(keysOf(now).map((key) => [key, removal])), ...wanted });

/** The values that differ, each as a line. */
export function differences(before, after, names = []) {
  if (isSame(before, after)) return [];
  const byName = (value) => (Array.isArray(value) && value.some(isRecord) ? Object.fromEntries(value.map((item, n) => [item.name ?? n + 1, item])) : value);
  const [old, now] = [byName(before), byName(after)];
  if ([old, now].every((value) => value == null || isRecord(value))) {
    return keysOf(old, now).filter((key) => names.length || !VOLATILE.test(key)).flatMap((key) => differences(field(old, key), field(now, key), [...names, key]));
  }
  const text = (value) => (isRecord(value) ? JSON.stringify(value) : [value ?? ""].flat().join(", ") || "none");
  return [`${names.join(" › ") || "value"}: ${text(old)} → ${text(now)}`];
}

/** Shows what changed, and moves the basis to `now` if the user goes on. The form below keeps its input either way. */
async function resolveConflict(basis, now, changes) {
  // The server knows who changed it, but keeps no filters or documents.
  const values = differences(basis.seen, now);
  const lines = changes?.length ? changes : values;
  go();
  await ask("Changed since this page was loaded", [
    notice("warn", h("strong", null, "Your change is not saved yet. This changed meanwhile:"), bullets(lines.length ? lines : ["It was saved again, with the same settings."])),
    lines !== values && values.length > 0 && h("details", null, h("summary", null, "Old and new values"), bullets(values)),
    h("p", null, "You can apply your change on top of that. Lists are merged. Where you both edited one value or document, yours replaces theirs."),
  ], "Apply my change");
  basis.seen = now;
}

/** For what has no revision: compares it with the page just before the write. */
export async function ensureUnchanged(basis) {
  for (let now = await basis.reread(); differences(basis.seen, now).length; now = await basis.reread()) await resolveConflict(basis, now);
}

const precondition = (basis) => basis && (basis.seen.revision ? { "if-match": `"${basis.seen.revision}"` } : { "if-none-match": "*" });

/** Runs `write(headers, seen)` on a basis, and again after each conflict that the user accepts. */
export async function writeOn(basis, write, explain) {
  for (;;) {
    try {
      return await write(precondition(basis), basis?.seen);
    } catch (error) {
      if (basis === ABSENT && error.status === 409) throw new ApiError("this name is taken", { remedy: "choose another name, or edit the one that exists" });
      const isConflict = ["Changed", "PreconditionFailed"].includes(error.code) || (error.status === 409 && !basis?.seen.revision);
      if (!isConflict || !basis?.reread) throw error;
      const now = await basis.reread();
      if (now.revision === basis.seen.revision) throw error;
      // Explained after the read, so that the new basis has no change that the user was not told of.
      await resolveConflict(basis, now, await explain?.());
    }
  }
}

/** The warnings of a response, without those that repeat the state of a shared table. Its page shows that with buttons. */
export function otherWarnings(response) {
  const messages = [...new Set((response?.tableStates ?? []).flatMap(({ conditions = [] }) => conditions.map(({ message }) => message)))];
  return (response?.warnings ?? []).filter((text) => !messages.some((message) => text.includes(message)));
}

function warningsOf(response) {
  const ofCheck = ({ table, warnings = [], clients = [] }) => {
    const unable = Map.groupBy(clients.filter(({ readable, reason }) => readable === false && !warnings.some((text) => text.includes(reason))), ({ reason }) => reason);
    const lines = [...unable].map(([reason, some]) => `not readable by ${some.map(({ client }) => client).join(", ")}: ${reason}`);
    return [...warnings, ...lines].map((text) => `${table}: ${text}`);
  };
  return [...otherWarnings(response), ...(response?.checks ?? []).flatMap(ofCheck)].map((text) => inLocalTime(inClicks(text, response.diagnostics)));
}

const unread = [];

/** The server's warnings about the last change, for the page that follows it. */
export const takeWarnings = () => [...new Set(unread.splice(0))];

const linesOf = (plans, name) => [...new Set(plans.flatMap((plan) => plan[name] ?? []))].map(inLocalTime);

/** What plans give and take, and their warnings. */
export function planDetails(plans, details) {
  const [widens, narrows] = [linesOf(plans, "widens"), linesOf(plans, "narrows")];
  const part = (title, lines, ifNone) => (lines.length || ifNone ? h("div", null, h("strong", null, title), lines.length ? bullets(lines) : h("p", null, muted(ifNone))) : null);
  return [
    part("What they gain", groupedEffects(widens)),
    part("What ends", groupedEffects(narrows)),
    part(widens.length ? "Who gains" : "Who is affected", groupedNames(linesOf(plans, "affected")), widens.length > 0 && "Nobody at present. It applies to whoever gets access later."),
    details,
    // The later steps were planned without the first, which may be what they warn of.
    groupedEffects(warningsOf(plans[0])).map((text) => notice("warn", text)),
  ];
}

async function approve(plans, details) {
  if (linesOf(plans, "widens").length) await ask("Give more access?", planDetails(plans, await details?.()), "Give access");
}

/**
 * Sends admin requests about one object after one question, and returns the last response. `steps(seen)` gives them as
 * `[method, url, body]`. `details()` adds to the question, and `vet(plan)` can refuse the first step by throwing.
 */
export function changeInSteps(steps, basis, details, vet) {
  const send = (prefix, [method, url, body], headers) => admin(method, prefix + url, body, { ...precondition(basis), ...headers });
  const plan = () => Promise.all(steps(basis?.seen).filter(([, url]) => PLANNED.test(url)).map((step) => send("/plan", step)));
  return writeOn(basis, async (_, seen) => {
    const [requests, plans] = [steps(seen), await plan()];
    vet?.(plans[0]);
    // Asked before the first step, so that a no leaves nothing half done.
    const consequences = [...new Set(plans.flatMap((one) => one.consequences ?? []))];
    if (consequences.length) await askToConfirm(consequences.map((text) => inClicks(text, plans.flatMap((one) => one.diagnostics ?? []))));
    // A new share has no readers, and its form states what it shares.
    if (requests[0][1] !== "/shares" || plans[0].warnings.length) await approve(plans, details);
    let response;
    for (const request of requests) {
      if (response) basis.seen = response;
      response = await send("", request, consequences.length ? CONFIRMED : {});
      if (response?.revision) unread.splice(0, Infinity, ...warningsOf(response));
    }
    return response;
  }, () => plan().then(() => null, (error) => error.changes));
}

/** One request. A `body` that is a function gets the object that the change is made on. Only a POST that creates has no basis. */
export const change = (method, url, body, basis, details, vet) => changeInSteps((seen) => [[method, url, typeof body === "function" ? body(seen) : body]], basis, details, vet);
