// Users, their access keys, and policies.

import { ApiError, admin, path, session, unlessDenied } from "../api.js";
import { ABSENT, basisOf, change, merged } from "../changes.js";
import { button, checkbox, checkboxes, confirm, copyable, form, input, show, textarea } from "../dialog.js";
import { badge, card, empty, facts, go, h, heading, joined, link, notice, route, tabs, toast } from "../dom.js";
import { time } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { may } from "../permissions.js";
import { grantsOf } from "./grants.js";
import { groupPage, groups } from "./groups.js";
import { expirySelect } from "./tokens.js";

const NEW_POLICY = {
  Version: "2012-10-17",
  Statement: [{ Effect: "Allow", Action: ["s3:GetObject", "s3:ListBucket"], Resource: ["arn:aws:s3:::BUCKET", "arn:aws:s3:::BUCKET/*"] }],
};

const userBasis = (user) => basisOf(user, path`/users/${user.name}`);
const policyBasis = (policy) => basisOf(policy, path`/policies/${policy.name}`);
/** A user who may not list keys was shown no revision. */
const keyBasis = (key) => (key.revision ? basisOf(key, path`/keys/${key.accessKey}`) : undefined);
const specOf = ({ description = "", policies = [], enabled } = {}) => ({ description, policies, enabled });

function status({ enabled, ldapState = "active" }) {
  if (ldapState !== "active") return badge(`LDAP: ${ldapState}`, "warn");
  return enabled ? badge("enabled", "good") : badge("disabled", "warn");
}

async function editUser(user) {
  const { policies } = await unlessDenied(admin("GET", "/policies"), { policies: [] });
  const names = [...new Set([...policies.map(({ name }) => name), ...(user?.policies ?? [])])];
  form(user ? `Edit ${user.name}` : "Create user", [
    !user && input("Name", "name", { required: true }),
    input("Description", "description", { value: user?.description }),
    checkboxes("Policies", "policies", names, user?.policies),
    checkbox("Enabled", "enabled", { checked: user?.enabled ?? true, hint: "The keys of a disabled user don't work." }),
  ], user ? "Save" : "Create", async (data) => {
    const name = user?.name ?? data.get("name");
    const spec = { description: data.get("description"), policies: data.getAll("policies"), enabled: data.has("enabled") };
    await change("PUT", path`/users/${name}`, (now) => merged(specOf(user), spec, specOf(now)), user ? userBasis(user) : ABSENT);
    go(route(["access", "users", name]));
  });
}

function parsePolicy(text) {
  let policy;
  try {
    policy = JSON.parse(text);
  } catch (error) {
    throw new ApiError(`the document is not valid JSON: ${error.message}`);
  }
  if (!policy) throw new ApiError("the document is not a JSON object");
  return policy;
}

const keyPolicyField = (policy) => textarea("Policy", "policy", {
  value: policy ? JSON.stringify(policy, null, 2) : "",
  rows: policy ? 16 : 6,
  hint: "The key may do only what both this document and its owner allow. Leave it empty for all permissions of the owner.",
});
const keyPolicyOf = (data) => (data.get("policy").trim() ? parsePolicy(data.get("policy")) : undefined);

function editKeyPolicy(key) {
  const { accessKey, policy } = key;
  form(`Policy of ${accessKey}`, keyPolicyField(policy), "Save", async (data) => {
    const document = keyPolicyOf(data);
    await change(document ? "PUT" : "DELETE", path`/keys/${accessKey}/policy`, document, keyBasis(key));
    go();
  }, { isWide: true });
}

function createKey(owner, user) {
  form("Create access key", [input("Description", "description"), expirySelect(""), keyPolicyField()], "Create", async (data) => {
    const spec = { description: data.get("description"), expires: data.get("expires") || undefined, policy: keyPolicyOf(data) };
    const key = await change("POST", path`/users/${owner}/keys`, spec, user?.revision && userBasis(user));
    show("Access key created", [notice("warn", "Copy the secret key now. It is not shown again."), copyable("Access key", key.accessKey), copyable("Secret key", key.secretKey)]);
    go();
  });
}

const listKeys = async (owner) => (await admin("GET", path`/users/${owner}/keys`)).keys;

/** Without a `user`, the keys are those of the root. Without `hasDetails`, only the ID and status of each key are known. */
function keysCard(user, keys, hasDetails = true) {
  const owner = user?.name ?? "root";
  const mayManage = (action) => may(action) || (owner === session.user && Boolean(session.ldapUsername));
  const mayIssue = mayManage("admin:CreateServiceAccount") && (owner === session.user || (owner !== "root" && may("admin:AttachUserOrGroupPolicy")));
  const mayUpdate = mayManage("admin:UpdateServiceAccount");
  const create = (style) => mayIssue && button("Create access key", () => createKey(owner, user), { style });
  const setStatus = (key, enabled) => async () => {
    await change("PUT", path`/keys/${key.accessKey}/status`, { enabled }, keyBasis(key));
    toast(`Key ${key.accessKey} is ${enabled ? "enabled" : "disabled"}.`);
    go();
  };
  const deleteKey = (key) => () => confirm("Delete access key?", `Programs that use ${key.accessKey} stop working at once.`, "Delete", async () => {
    await change("DELETE", path`/keys/${key.accessKey}`, undefined, keyBasis(key));
    go();
  });
  const details = [
    { title: "Permissions", value: (key) => (key.policy ? "Limited by its policy" : "All of its owner") },
    { title: "Expires", value: (key) => key.expiresAt, cell: (key) => time(key.expiresAt) },
    { title: "Description", value: (key) => key.description },
  ];
  return card("Access keys", grid("access keys", [
    { title: "Access key", value: (key) => key.accessKey, cell: (key) => h("code", null, key.accessKey) },
    { title: "Status", cell: status },
    ...(hasDetails ? details : []),
    actionColumn((key) => [
      hasDetails && mayUpdate && mayIssue && button("Policy", () => editKeyPolicy(key), { subject: key.accessKey }),
      mayUpdate && button(key.enabled ? "Disable" : "Enable", setStatus(key, !key.enabled), { subject: key.accessKey }),
      mayManage("admin:RemoveServiceAccount") && button("Delete", deleteKey(key), { style: "danger", subject: key.accessKey }),
    ]),
  ], keys, { ifEmpty: empty("No access keys", "A key signs in to this console, S3, the catalog and the command line.", create()) }), create("primary"));
}

const rootKeys = async () => keysCard(undefined, await listKeys("root"));

export const ownKeysPage = async () =>
  [heading("My access keys", { subtitle: session.user }), keysCard({ name: session.user }, await listKeys(session.user))];

const groupLinks = ({ groups: names = [] }) => joined(names.map((name) => link(name, ["access", "groups", name])));

/** The user's own policies and those of their groups. */
async function policiesCard(user) {
  const rows = user.policies.map((policy) => ({ policy }));
  const hidden = [];
  const read = (name) => may("admin:GetGroup") && unlessDenied(admin("GET", path`/user-groups/${name}`), null);
  for (const [n, group] of (await Promise.all((user.groups ?? []).map(read))).entries()) {
    if (group) rows.push(...group.policies.map((policy) => ({ policy, group })));
    else hidden.push(user.groups[n]);
  }
  const through = ({ group }) => (group ? [link(group.name, ["access", "groups", group.name]), h("small.below", null, group.enabled ? "group" : "disabled group: no effect")] : "Attached to the user");
  return card("Policies", [
    hidden.length > 0 && notice("warn", `The user may have more policies through ${hidden.join(", ")}, which you may not see.`),
    grid("policies", [
      { title: "Policy", value: ({ policy }) => policy },
      { title: "Through", value: ({ group }) => group?.name ?? "", cell: through },
    ], rows, { style: "compact", ifEmpty: !hidden.length && h("p.muted", null, "None are attached to the user or to their groups.") }),
  ]);
}

async function userPage(name) {
  const [user, keys] = await Promise.all([admin("GET", path`/users/${name}`), unlessDenied(listKeys(name), null)]);
  const bareKeys = (user.accessKeys ?? []).map((accessKey) => ({ accessKey, enabled: !user.disabledKeys?.includes(accessKey) }));
  const remove = () => confirm(`Delete ${name}?`, "The user's access keys stop working at once.", "Delete", async () => {
    await change("DELETE", path`/users/${name}`, undefined, userBasis(user));
    go(route(["access"]));
  });
  return [
    heading(name, {
      crumbs: link("Users", ["access"]),
      subtitle: user.description,
      buttons: [may("admin:CreateUser") && button("Edit", () => editUser(user)), may("admin:DeleteUser") && button("Delete", remove, { style: "danger" })],
    }),
    card(null, facts([["Status", status(user)], ["Groups", user.groups?.length ? groupLinks(user) : "None"], ["Created", time(user.createdAt)]])),
    await policiesCard(user),
    grantsOf("user", user),
    keysCard(user, keys ?? bareKeys, keys !== null),
  ];
}

async function users() {
  const create = (style) => may("admin:CreateUser") && button("Create user", () => editUser(), { style });
  return card("Users", grid("users", [
    { title: "Name", value: (user) => user.name, cell: (user) => link(user.name, ["access", "users", user.name]) },
    { title: "Status", cell: status },
    { title: "Policies", value: (user) => user.policies.join(", ") },
    { title: "Groups", value: (user) => user.groups?.join(", "), cell: groupLinks },
    { title: "Keys", isNumber: true, value: (user) => user.accessKeys?.length ?? 0 },
    { title: "Description", value: (user) => user.description },
  ], (await admin("GET", "/users")).users, { ifEmpty: empty("No users yet", "Give each person and program a user, instead of the root credentials.", create()) }), create("primary"));
}

function editPolicy(policy) {
  const value = JSON.stringify(policy?.document ?? NEW_POLICY, null, 2);
  form(policy ? `Edit ${policy.name}` : "Create policy", [
    !policy && input("Name", "name", { required: true }),
    textarea("Document", "document", { value, rows: 18, required: true }),
  ], "Save", async (data) => {
    const document = parsePolicy(data.get("document"));
    await change("PUT", path`/policies/${policy?.name ?? data.get("name")}`, document, policy ? policyBasis(policy) : ABSENT);
    go();
  }, { isWide: true });
}

async function policies() {
  const remove = (policy) => () => confirm(`Delete ${policy.name}?`, "A policy that is attached to a user can't be deleted.", "Delete", async () => {
    await change("DELETE", path`/policies/${policy.name}`, undefined, policyBasis(policy));
    go();
  });
  const buttons = (policy) => [
    !policy.builtIn && may("admin:CreatePolicy")
      ? button("Edit", () => editPolicy(policy), { subject: policy.name })
      : button("View", () => show(policy.name, copyable("Document", JSON.stringify(policy.document, null, 2))), { subject: policy.name }),
    !policy.builtIn && may("admin:DeletePolicy") && button("Delete", remove(policy), { style: "danger", subject: policy.name }),
  ];
  return card("Policies", grid("policies", [
    { title: "Name", value: (policy) => policy.name },
    { title: "Type", value: (policy) => (policy.builtIn ? "Built in" : "Custom") },
    { title: "Changed", value: (policy) => policy.updatedAt, cell: (policy) => time(policy.updatedAt, "–") },
    actionColumn(buttons),
  ], (await admin("GET", "/policies")).policies), may("admin:CreatePolicy") && button("Create policy", () => editPolicy(), { style: "primary" }));
}

export function accessPage([kind, name], query) {
  if (name) return kind === "groups" ? groupPage(name) : userPage(name);
  const pages = {
    Users: may("admin:ListUsers") && users,
    Groups: may("admin:ListGroups") && groups,
    Policies: may("admin:ListUserPolicies") && policies,
    "Root keys": may("admin:ListServiceAccounts") && rootKeys,
  };
  return [heading("Users and policies", { subtitle: "One identity for S3, the catalog and administration." }), tabs(pages, ["access"], query)];
}
