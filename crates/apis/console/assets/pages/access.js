// Users, their access keys, and policies.

import { ApiError, admin, path, unlessDenied } from "../api.js";
import { button, checkbox, checkboxes, confirm, copyable, form, input, show, textarea } from "../dialog.js";
import { badge, card, empty, facts, go, h, heading, link, muted, notice, route, tabs, toast } from "../dom.js";
import { time } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { groups } from "./groups.js";
import { expirySelect } from "./tokens.js";

const NEW_POLICY = {
  Version: "2012-10-17",
  Statement: [{ Effect: "Allow", Action: ["s3:GetObject", "s3:ListBucket"], Resource: ["arn:aws:s3:::BUCKET", "arn:aws:s3:::BUCKET/*"] }],
};

/** Keeps two administrators from overwriting each other. */
const basedOn = (old) => (old ? { "if-match": `"${old.revision}"` } : { "if-none-match": "*" });
const status = (user) => (user.enabled ? badge("enabled", "good") : badge("disabled", "warn"));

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
    await admin("PUT", path`/users/${name}`, spec, basedOn(user));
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

function editKeyPolicy({ accessKey, policy }) {
  form(`Policy of ${accessKey}`, keyPolicyField(policy), "Save", async (data) => {
    const document = keyPolicyOf(data);
    await admin(document ? "PUT" : "DELETE", path`/keys/${accessKey}/policy`, document);
    go();
  }, { isWide: true });
}

function createKey(owner) {
  form("Create access key", [input("Description", "description"), expirySelect(""), keyPolicyField()], "Create", async (data) => {
    const spec = { description: data.get("description"), expires: data.get("expires") || undefined, policy: keyPolicyOf(data) };
    const key = await admin("POST", path`/users/${owner}/keys`, spec);
    show("Access key created", [notice("warn", "Copy the secret key now. It is not shown again."), copyable("Access key", key.accessKey), copyable("Secret key", key.secretKey)]);
    go();
  });
}

const listKeys = async (owner) => (await admin("GET", path`/users/${owner}/keys`)).keys;

/** Without `hasDetails`, only the ID and status of each key are known. */
function keysCard(owner, keys, hasDetails = true) {
  const setStatus = (key, enabled) => async () => {
    await admin("PUT", path`/keys/${key}/status`, { enabled });
    toast(`Key ${key} is ${enabled ? "enabled" : "disabled"}.`);
    go();
  };
  const deleteKey = (key) => () => confirm("Delete access key?", `Programs that use ${key} stop working at once.`, "Delete", async () => {
    await admin("DELETE", path`/keys/${key}`);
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
      hasDetails && button("Policy", () => editKeyPolicy(key), { subject: key.accessKey }),
      button(key.enabled ? "Disable" : "Enable", setStatus(key.accessKey, !key.enabled), { subject: key.accessKey }),
      button("Delete", deleteKey(key.accessKey), { style: "danger", subject: key.accessKey }),
    ]),
  ], keys, { ifEmpty: empty("No access keys", "A key signs in to this console, S3, the catalog and the command line.", button("Create access key", () => createKey(owner))) }),
  button("Create access key", () => createKey(owner), { style: "primary" }));
}

const rootKeys = async () => keysCard("root", await listKeys("root"));

async function userPage(name) {
  const [user, keys] = await Promise.all([admin("GET", path`/users/${name}`), unlessDenied(listKeys(name), null)]);
  const bareKeys = (user.accessKeys ?? []).map((accessKey) => ({ accessKey, enabled: !user.disabledKeys?.includes(accessKey) }));
  const remove = () => confirm(`Delete ${name}?`, "The user's access keys stop working at once.", "Delete", async () => {
    await admin("DELETE", path`/users/${name}`);
    go(route(["access"]));
  });
  return [
    heading(name, {
      crumbs: link("Users", ["access"]),
      subtitle: user.description,
      buttons: [button("Edit", () => editUser(user)), button("Delete", remove, { style: "danger" })],
    }),
    card(null, facts([["Status", status(user)], ["Policies", user.policies.join(", ") || muted("None")], ["Created", time(user.createdAt)]])),
    keysCard(name, keys ?? bareKeys, keys !== null),
  ];
}

async function users() {
  return card("Users", grid("users", [
    { title: "Name", value: (user) => user.name, cell: (user) => link(user.name, ["access", "users", user.name]) },
    { title: "Status", cell: status },
    { title: "Policies", value: (user) => user.policies.join(", ") },
    { title: "Keys", isNumber: true, value: (user) => user.accessKeys?.length ?? 0 },
    { title: "Description", value: (user) => user.description },
  ], (await admin("GET", "/users")).users, { ifEmpty: empty("No users yet", "Give each person and program a user, instead of the root credentials.", button("Create user", () => editUser())) }),
  button("Create user", () => editUser(), { style: "primary" }));
}

function editPolicy(policy) {
  const value = JSON.stringify(policy?.document ?? NEW_POLICY, null, 2);
  form(policy ? `Edit ${policy.name}` : "Create policy", [
    !policy && input("Name", "name", { required: true }),
    textarea("Document", "document", { value, rows: 18, required: true }),
  ], "Save", async (data) => {
    const document = parsePolicy(data.get("document"));
    await admin("PUT", path`/policies/${policy?.name ?? data.get("name")}`, document, basedOn(policy));
    go();
  }, { isWide: true });
}

async function policies() {
  const remove = ({ name }) => () => confirm(`Delete ${name}?`, "A policy that is attached to a user can't be deleted.", "Delete", async () => {
    await admin("DELETE", path`/policies/${name}`);
    go();
  });
  const buttons = (policy) => (policy.builtIn
    ? button("View", () => show(policy.name, copyable("Document", JSON.stringify(policy.document, null, 2))), { subject: policy.name })
    : [button("Edit", () => editPolicy(policy), { subject: policy.name }), button("Delete", remove(policy), { style: "danger", subject: policy.name })]);
  return card("Policies", grid("policies", [
    { title: "Name", value: (policy) => policy.name },
    { title: "Type", value: (policy) => (policy.builtIn ? "Built in" : "Custom") },
    { title: "Changed", value: (policy) => policy.updatedAt, cell: (policy) => time(policy.updatedAt, "–") },
    actionColumn(buttons),
  ], (await admin("GET", "/policies")).policies), button("Create policy", () => editPolicy(), { style: "primary" }));
}

export function accessPage([, name], query) {
  if (name) return userPage(name);
  const pages = { Users: users, Groups: groups, Policies: policies, "Root keys": rootKeys };
  return [heading("Users and policies", { subtitle: "One identity for S3, the catalog and administration." }), tabs(pages, ["access"], query)];
}
