// Lists, makes and revokes grants on tables and namespaces. The server's plan is shown before each change.

import { admin, unlessDenied } from "../api.js";
import { icebergTable, segmentsOf } from "../catalog.js";
import { planDetails } from "../changes.js";
import { ask, button, fields, form, select, show, suggesting } from "../dialog.js";
import { badge, card, go, h, link, muted, notice, toast } from "../dom.js";
import { time } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { may, permissionsOn } from "../permissions.js";

/** @typedef {{ warehouse?: string, namespace?: string[], table?: string, id?: string, path?: string }} Target */
/** @typedef {{ granteeKind: string, grantee: string, target: Target, targetKind: string, access: string, grantedBy: string, grantedAt: string }} Grant */
/** @typedef {{ target: Target, grantee: string, access?: string }} GrantChange */
/** @typedef {{ title: string, value: (grant: Grant) => unknown, cell?: (grant: Grant) => unknown }} Column */

export const GRANT = "s3tables:PutTablePolicy";

/** @type {Record<string, string>} */
const KINDS = { iceberg: "Iceberg table", delta: "Delta table", view: "view", namespace: "namespace, with all that it contains", dropped: "dropped: no effect unless it is restored" };

/** @param {Target} target */
const nameOf = ({ warehouse, namespace = [], table, path }) => (warehouse && namespace.length > 0 ? [warehouse, ...namespace, ...(table ? [table] : [])].join(".") : path ?? "");

/**
 * A link to a user or group, or the plain name of another kind of identity.
 * @param {string} kind
 * @param {string} name
 */
export const identityLink = (kind, name) => (kind === "user" || kind === "group" ? link(name, ["access", `${kind}s`, name]) : name);

/** @param {Grant} grant */
function targetLink({ target, targetKind }) {
  const { warehouse, namespace = [], table } = target;
  if (targetKind === "dropped") return nameOf(target);
  const asTable = { ...icebergTable(warehouse, namespace.join("."), table), isView: targetKind === "view" };
  return targetKind === "namespace" ? link(nameOf(target), ["tables", "in", warehouse, ...namespace], { tab: "Grants" }) : link(nameOf(target), segmentsOf(asTable), { tab: "Access" });
}

/**
 * Shows the plan of a grant or revocation, and makes the change if the user agrees.
 * @param {"grant" | "revoke"} verb
 * @param {GrantChange} change
 * @param {string} question
 */
async function changeGrant(verb, change, question) {
  const plan = await admin("POST", `/plan/table-access/${verb}`, change);
  const isSame = plan.widens.length === 0 && plan.narrows.length === 0;
  const details = planDetails([plan], isSame && muted("This changes nobody's access."));
  await ask(question, details, verb === "grant" ? "Grant" : "Revoke", { isDangerous: verb === "revoke" });
  /** @type {{ grantee: string, access?: string, warnings: string[] }} */
  const { grantee, access, warnings } = await admin("POST", `/table-access/${verb}`, change);
  toast(access ? `${grantee} has a ${access} grant on ${nameOf(change.target)}.` : `Revoked the grant of ${grantee}.`);
  const unseen = warnings.filter((text) => !plan.warnings.includes(text));
  if (unseen.length > 0) show("The change is saved", unseen.map((text) => notice("warn", text)));
  go();
}

/**
 * The names of all users or groups, if the user may list them.
 * @param {string} action
 * @param {string} url
 * @returns {Promise<string[]>}
 */
async function namesAt(action, url) {
  /** @type {{ users?: { name: string }[], groups?: { name: string }[] }} */
  const { users, groups } = may(action) ? await unlessDenied(admin("GET", url), {}) : {};
  return (users ?? groups ?? []).map(({ name }) => name);
}

/** @param {Target} target */
async function grantOn(target) {
  const [users, groups] = await Promise.all([namesAt("admin:ListUsers", "/users"), namesAt("admin:ListGroups", "/user-groups")]);
  // The server refuses a name that is both a user's and a group's without its prefix.
  const names = [...users.map((name) => (groups.includes(name) ? `user:${name}` : name)), ...groups.map((name) => `group:${name}`)];
  const hint = target.table ? "Write also changes its rows and schema." : "Write also creates, changes, renames and drops tables.";
  form(`Grant access to ${nameOf(target)}`, [
    muted(target.table ? "The grant follows the table through renames." : "The grant covers all tables, views and namespaces in it, also future ones.", " A Deny in a policy still wins."),
    fields(
      suggesting("User or group", "grantee", names, { required: true, hint: "NAME, or group:NAME." }),
      select("Access", "access", [["read", "Read"], ["write", "Write"]], { hint, value: "read" })),
  ], "Show plan", (/** @type {FormData} */ data) => {
    const [grantee, access] = [String(data.get("grantee")).trim(), String(data.get("access"))];
    return changeGrant("grant", { target, grantee, access }, `Grant ${grantee} ${access} access to ${nameOf(target)}?`);
  });
}

/** @type {Column} */
const GRANTEE = {
  title: "Granted to",
  value: (grant) => `${grant.grantee} ${grant.granteeKind}`,
  cell: (grant) => [identityLink(grant.granteeKind, grant.grantee), h("small.below", null, grant.granteeKind)],
};

/** @type {Column[]} */
const COLUMNS = [
  { title: "On", value: (grant) => nameOf(grant.target), cell: (grant) => [targetLink(grant), h("small.below", null, KINDS[grant.targetKind] ?? grant.targetKind)] },
  { title: "Access", value: (grant) => grant.access, cell: (grant) => badge(grant.access, grant.access === "write" ? "warn" : "info") },
  { title: "Granted", value: (grant) => grant.grantedAt, cell: (grant) => [time(grant.grantedAt, "–"), h("small.below", null, `by ${grant.grantedBy}`)] },
];

/**
 * @param {Grant[]} grants
 * @param {{ mayRevoke: (grant: Grant) => boolean, columns?: Column[], ifNone: string }} options
 */
function grantGrid(grants, { mayRevoke, columns = [GRANTEE, ...COLUMNS], ifNone }) {
  /** @param {Grant} grant */
  const revoke = (grant) => {
    const { granteeKind, grantee, target } = grant;
    const run = () => changeGrant("revoke", { target, grantee: `${granteeKind}:${grantee}` }, `Revoke the grant of the ${granteeKind} ${grantee} on ${nameOf(target)}?`);
    const options = { style: "danger", subject: `${grantee} on ${nameOf(target)}` };
    return mayRevoke(grant) && button("Revoke", run, options);
  };
  const options = { style: "compact.wrapped", pageSize: 20, ifEmpty: h("p.muted", null, ifNone) };
  return grid("grants", [...columns, actionColumn(revoke)], grants, options);
}

/**
 * The grants on a table or namespace, and on the namespaces around it.
 * @param {{ target: Target, grants: Grant[] }} access
 * @param {boolean} mayGrant
 */
export async function grantsCard({ target, grants }, mayGrant) {
  // The right to grant on something does not extend to the namespaces around it.
  const depth = (target.namespace?.length ?? 0) + (target.table ? 1 : 0);
  const isAround = (/** @type {Grant} */ grant) => grant.targetKind === "namespace" && (grant.target.namespace?.length ?? 0) < depth;
  const around = new Set(grants.filter(isAround).map((grant) => grant.target.namespace?.join(".")));
  const open = new Set();
  for (const namespace of may(GRANT) ? around : []) {
    if ((await permissionsOn({ warehouse: target.warehouse, namespace }))(GRANT)) open.add(namespace);
  }
  const mayRevoke = (/** @type {Grant} */ grant) => (isAround(grant) ? open.has(grant.target.namespace?.join(".")) : mayGrant);
  return card("Grants", grantGrid(grants, { mayRevoke, ifNone: "None. A grant gives a user or group access without a policy." }),
    mayGrant && button("Grant access", () => grantOn(target), { style: "primary" }));
}

/**
 * The grants of a node of the tree. It is null if that is no namespace, or the user may not see them.
 * @param {string[]} folder
 */
export async function namespaceGrants([warehouse, ...namespace]) {
  if (namespace.length === 0 || !may("s3tables:GetTablePolicy")) return null;
  const can = await permissionsOn({ warehouse, namespace: namespace.join(".") });
  const ifAbsent = (/** @type {{ status: number }} */ error) => ([400, 403, 404].includes(error.status) ? null : Promise.reject(error));
  const access = can("s3tables:GetTablePolicy") && await admin("POST", "/table-access", { warehouse, namespace }).catch(ifAbsent);
  return access ? grantsCard(access, can(GRANT)) : null;
}

/**
 * The grants of a user, with those of their groups, or of a group.
 * @param {"user" | "group"} kind
 * @param {{ tableGrants?: Grant[] }} holder
 */
export function grantsOf(kind, { tableGrants = [] }) {
  /** @type {Column} */
  const through = {
    title: "Through",
    value: (grant) => (grant.granteeKind === "group" ? grant.grantee : ""),
    cell: (grant) => (grant.granteeKind === "group" ? [identityLink("group", grant.grantee), h("small.below", null, "group")] : "Granted to the user"),
  };
  // Revoking a group's grant affects all its members, so that is done on the group's page.
  const mayRevoke = (/** @type {Grant} */ grant) => grant.granteeKind === kind && may(GRANT);
  const columns = kind === "user" ? COLUMNS.toSpliced(2, 0, through) : COLUMNS;
  return card("Grants", grantGrid(tableGrants, { mayRevoke, columns, ifNone: "None. To grant a table or a namespace, open it under Tables." }));
}
