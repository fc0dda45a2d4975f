// Who can read or write a table, and why: the owner's identities, the grants, and recipients.

import { admin } from "../api.js";
import { isNamed, targetOf } from "../catalog.js";
import { button } from "../dialog.js";
import { badge, card, h, link, muted, notice, row } from "../dom.js";
import { who } from "../format.js";
import { grid } from "../grid.js";
import { GRANT, grantsCard, identityLink } from "./grants.js";
import { maskLines } from "./share-tables.js";
import { registerTable } from "./table-names.js";

/** @typedef {{ identityKind: string, name: string, detail?: string, read: string, write: string, throughCatalog: boolean, reasons: { text: string }[], limits: string[], blocked?: string }} Identity */
/** @typedef {{ columns?: string[], excludedColumns?: string[], masks?: Record<string, string>, rowFilter?: string, partitionFilter?: string, history?: boolean }} Terms */
/** @typedef {{ share: string, schema: string, table: string, through: string, access: Terms, recipient?: string, description?: string, blocked?: string }} Recipient */

/** @type {Record<string, string>} */
const KINDS = { root: "root credentials", accessKey: "access key", identityProvider: "identity provider", anonymous: "no credentials" };
/** @type {Record<string, string>} */
const WAYS = { volume: "Every file, through a volume", directoryAccess: "Every file, through directory access", allowedLocation: "Files that a clone refers to" };

/** @param {string} text */
const below = (text) => h("small.below", null, text);

/**
 * @param {Identity[]} identities
 * @param {boolean} isInCatalog
 */
function staff(identities, isInCatalog) {
  /** @type {(verb: "read" | "write", one: Identity) => unknown} */
  const extent = (verb, one) => one[verb] !== "none" && badge(one[verb] === "full" ? verb : `${verb}, ${one[verb]}`, verb === "write" ? "warn" : "info");
  /** @type {{ title: string, value: (one: Identity) => unknown, cell: (one: Identity) => unknown }[]} */
  const columns = [
    {
      title: "Who",
      value: (one) => `${one.name} ${one.identityKind} ${one.detail ?? ""}`,
      cell: (one) => [identityLink(one.identityKind, one.name), below([KINDS[one.identityKind] ?? one.identityKind, one.detail].filter(Boolean).join(": "))],
    },
    {
      title: "Can",
      value: (one) => one.blocked ?? `${one.read === "none" ? "" : "read"} ${one.write === "none" ? "" : "write"}`,
      cell: (one) => (one.blocked ? [badge("nothing now"), below(one.blocked)] : row(extent("read", one), extent("write", one))),
    },
    {
      title: "Why",
      value: (one) => one.reasons.map(({ text }) => text).join("; "),
      cell: (one) => [one.reasons.map(({ text }) => h("p", null, text)), one.limits.map(below), isInCatalog && !one.throughCatalog && below("Only by its location, not through the catalog.")],
    },
  ];
  return card("Staff", grid("staff with access", columns, identities, { style: "compact.wrapped", pageSize: 20 }));
}

/** @param {Recipient} one */
function termsOf({ through, access }) {
  if (through !== "table") return [WAYS[through] ?? through];
  const limits = [
    access.columns && `Columns: ${access.columns.join(", ")}`,
    access.excludedColumns && `Without: ${access.excludedColumns.join(", ")}`,
    access.masks && `Masks: ${maskLines(access.masks).join(", ")}`,
    (access.rowFilter ?? access.partitionFilter) && "Filtered rows",
  ].filter(Boolean);
  return [...(limits.length > 0 ? limits : ["All rows and columns"]), ...(access.history ? ["With history"] : [])];
}

/** @param {Recipient[]} all */
function recipients(all) {
  /** @param {Recipient} one */
  const name = ({ recipient, description }) => {
    if (!recipient) return muted("Nobody");
    return recipient.startsWith("token:") ? [description || who(recipient), below("a profile of the share")] : link(recipient, ["recipients", recipient]);
  };
  /** @type {{ title: string, value: (one: Recipient) => unknown, cell: (one: Recipient) => unknown }[]} */
  const columns = [
    { title: "Who", value: (one) => `${one.recipient ?? ""} ${one.description ?? ""}`, cell: (one) => [name(one), one.blocked && below(`can't read now: ${one.blocked}`)] },
    { title: "Share", value: (one) => `${one.share}.${one.schema}.${one.table}`, cell: (one) => [link(one.share, ["shares", one.share]), below(`as ${one.schema}.${one.table}`)] },
    { title: "Gets", value: (one) => termsOf(one).join("; "), cell: (one) => termsOf(one).map((text) => h("p", null, text)) },
  ];
  const options = { style: "compact.wrapped", pageSize: 20, ifEmpty: h("p.muted", null, "None of the shares that you may see serves this table.") };
  return card("Recipients", grid("recipients with access", columns, all, options));
}

/**
 * @param {import("./table-names.js").Table} table
 * @param {(action: string) => boolean} can The user's permissions on the table.
 * @param {boolean} mayRegister
 */
export async function tableAccess(table, can, mayRegister) {
  const access = await admin("POST", "/table-access", targetOf(table));
  return [
    access.warnings.map((/** @type {string} */ text) => notice("warn", text)),
    isNamed(table) ? await grantsCard(access, can(GRANT))
      : card("Grants", muted("Only a table with a name in the catalog can be granted."), mayRegister && button("Register the table", () => registerTable(table))),
    staff(access.identities, isNamed(table)),
    recipients(access.recipients),
  ];
}
