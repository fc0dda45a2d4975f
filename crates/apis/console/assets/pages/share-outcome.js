// States what a form will share, and checks that against the server's plan while the form is filled in.

import { ApiError, json } from "../api.js";
import { checkbox } from "../dialog.js";
import { bullets, fill, h, live } from "../dom.js";
import { inClicks } from "../remedies.js";
import { groupedEffects } from "../summary.js";

/** A plan reads each table, so a change of more is planned only when it is saved. */
const PLANNED_TABLES_MAX = 50;

/** @typedef {{ code: string, parameters?: Record<string, string>, advice?: string }} Diagnostic */
/** @typedef {{ warnings: string[], diagnostics: Diagnostic[], changes: { object: string, name: string, after?: object }[] }} Plan */
/** @typedef {{ requiredProperties?: string[], warnings?: string[], schemas?: { name: string, skipped?: { name: string }[] }[] }} Share */

/**
 * @typedef {object} Subject
 * @property {() => Share | undefined} share The share as it is now, if it exists.
 * @property {() => number} size The number of tables that the change concerns.
 * @property {(data: FormData) => [string, string, object] | undefined} request The method, URL and body that saving sends.
 * @property {(isShared: (name: string) => boolean) => unknown} statement `isShared` takes the `SCHEMA.TABLE` of an added table.
 * @property {boolean} [hasReaders] Whether recipients already read the tables.
 */

/**
 * The warnings about tables that the plan withholds, and that the share does not withhold already.
 * @type {(plan: Plan, share?: Share) => string[]}
 */
function newlyWithheld(plan, share) {
  const known = (share?.schemas ?? []).flatMap(({ name, skipped = [] }) => skipped.map((table) => `${name}: ${JSON.stringify(table.name)} `));
  return plan.warnings.filter((text) => text.endsWith("[TableNotShared]") && !share?.warnings?.includes(text) && !known.some((start) => text.startsWith(start)));
}

/**
 * The warnings about recipients that lack a property which the share has not needed so far.
 * @type {(plan: Plan, share?: Share) => string[]}
 */
function newlyRefused(plan, share) {
  const missing = plan.diagnostics.filter(({ code, parameters }) => code === "MissingProperty" && !share?.requiredProperties?.includes(parameters?.property ?? ""));
  return plan.warnings.filter((text) => missing.some(({ advice }) => advice && text.includes(advice)));
}

/**
 * The footer of a form. Call `update` when something other than the form's fields changes the request, and pass `vet` to `change`.
 * @param {Subject} subject
 */
export function outcomeOf({ share, size, request, statement, hasReaders }) {
  const line = h("div.notice.outcome", { role: "status", tabindex: 0 });
  const consent = checkbox("Cut off the recipients that lack the property", null);
  const box = consent.querySelector("input");
  consent.hidden = true;
  const element = h("div.stack.tight", null);
  /** @type {Promise<unknown>} */
  let running = Promise.resolve();

  /** @type {(tone: string, ...content: unknown[]) => void} */
  function say(tone, ...content) {
    fill(line, content).className = `notice outcome ${tone}`;
  }

  /** @param {Plan} plan */
  function showPlan(plan) {
    const withheld = newlyWithheld(plan, share());
    const refused = newlyRefused(plan, share());
    const shared = new Set(plan.changes.filter(({ object, after }) => object === "table" && after).map(({ name }) => name.toLowerCase()));
    const lines = [...refused, ...withheld].map((text) => inClicks(text.replace(/ \[\w+\]$/, ""), plan.diagnostics));
    say(lines.length > 0 ? "warn" : "", statement((name) => withheld.length === 0 || shared.has(name.toLowerCase())), lines.length > 0 && bullets(groupedEffects(lines)));
    consent.hidden = !hasReaders || refused.length === 0;
  }

  const check = live(async (/** @type {AbortSignal} */ signal) => {
    await running;
    const form = element.closest("form");
    if (signal.aborted || !form?.isConnected || size() > PLANNED_TABLES_MAX) return;
    try {
      const [method, url, body] = request(new FormData(form)) ?? [];
      if (!method) return;
      const planned = json(method, `/admin/plan${url}`, body);
      running = planned.catch(() => {});
      const plan = await planned;
      if (!signal.aborted) showPlan(plan);
    } catch (error) {
      const { status = 400, message, remedy } = /** @type {{ status?: number, message: string, remedy?: string }} */ (error);
      // The name of a new share may still be missing, and permissions can depend on it.
      if (!signal.aborted && status !== 403) say("bad", h("strong", null, status < 500 ? "This can't be saved: " : "This could not be checked: "), message, remedy && h("p", null, `Fix: ${remedy}`));
    }
  });

  function update() {
    say("", statement(() => true), size() > PLANNED_TABLES_MAX && " Those that can't be shared are named when you save.");
    element.parentElement?.querySelector(".problem")?.replaceChildren();
    box.checked = false;
    check.update();
  }

  /**
   * Refuses a plan that cuts off recipients, unless the user has ticked the box for that.
   * @param {Plan} plan
   */
  function vet(plan) {
    if (!hasReaders || box.checked || newlyRefused(plan, share()).length === 0) return;
    showPlan(plan);
    throw new ApiError("the filter would cut off recipients", { remedy: "correct the name of the property, give it to them first, or tick the box above" });
  }

  // The dialog is opened after its footer is made.
  queueMicrotask(() => element.closest("form")?.addEventListener("input", (/** @type {Event} */ { target }) => {
    if (target instanceof HTMLElement && target !== box && !target.matches("[type=search], [name=description], .viewer *")) update();
  }));
  return Object.assign(fill(element, line, consent, check), { update, vet });
}
