import { admin, path, unlessDenied } from "../api.js";
import { change, changeInSteps, changedEntries, changedFields, merged, recipientBasis } from "../changes.js";
import { retentionNotice } from "../consequences.js";
import { button, checkboxes, confirm, fields, form, input, select } from "../dialog.js";
import { badge, card, empty, facts, go, h, heading, joined, link, muted, notice, route, tabs, toast } from "../dom.js";
import { bytes, count, inLocalTime, time, words } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { may, permissionsOn, sharing } from "../permissions.js";
import { activity } from "./activity.js";
import { checkSingleValues, neededProperties, propertiesOf, propertyField, propertyText } from "./properties.js";
import { contentsOf } from "./share-rules.js";
import { expirySelect, issueRecipientToken, linkExpirySelect, showIssued, tokenGrid } from "./tokens.js";

const LIMITS = [["requestsPerSecond", "Requests per second", count], ["concurrency", "Concurrent requests", count], ["bytesPerSecond", "Bytes per second", bytes]];

export const recipientStatus = ({ suspended, problems = [], warnings = [] }) => {
  const all = [...(suspended ? ["suspended"] : []), ...problems];
  return all.length ? h("div.row", { title: warnings.join("\n") }, all.map((text) => badge(text, "warn"))) : badge("active", "good");
};

export async function revokeGrant(recipient, share) {
  confirm(`Revoke ${share}?`, `${recipient.name} loses access to it within a second.`, "Revoke", async () => {
    await change("POST", path`/recipients/${recipient.name}/revoke`, { shares: [share] }, recipientBasis(recipient));
    go();
  }, await retentionNotice(share, `Those that only ${recipient.name} needs`));
}

export const listRecipients = async () => (may(sharing("ListRecipients")) ? (await admin("GET", "/recipients")).recipients : []);

const listShares = async () => (await unlessDenied(admin("GET", "/shares"), { shares: [] })).shares;
const sharesNamed = async (names = []) => (names.length ? (await listShares()).filter(({ name }) => names.includes(name)) : []);

/** Boxes for the shares that a recipient lacks, and fields for the properties that the ticked ones need. */
async function shareChoices(recipient) {
  const shares = await listShares();
  const [boxes, needed] = [checkboxes("Shares", "shares", shares.map(({ name }) => name).filter((name) => !recipient?.shares?.includes(name))), neededProperties()];
  boxes.addEventListener("change", () => {
    const ticked = new FormData(boxes.form).getAll("shares");
    needed.update(shares.filter(({ name }) => ticked.includes(name)), recipient);
  });
  return [boxes, needed];
}

/** Sets the properties of a form before it grants, and then issues `token`, if there is one. */
async function grant(recipient, shares, data, token) {
  checkSingleValues(await sharesNamed(shares), { ...recipient.properties, ...propertiesOf(data) });
  const [url, basis] = [path`/recipients/${recipient.name}`, recipientBasis(recipient)];
  const steps = (now) => {
    const properties = changedFields(now.properties, propertiesOf(data));
    return [Object.keys(properties).length && ["PATCH", url, { properties }], ["POST", `${url}/grant`, { shares }], token && ["POST", `${url}/tokens`, token]].filter(Boolean);
  };
  // A token reads all shares of its recipient.
  return changeInSteps(steps, basis, () => contentsOf([...new Set([...shares, ...((token && basis.seen.shares) || [])])]));
}

export function grantShare(share, recipients) {
  const needed = neededProperties().update([share], recipients[0]);
  const named = (name) => recipients.find((one) => one.name === name);
  const choice = select("Recipient", "recipient", recipients.map(({ name }) => name), { onchange: ({ target }) => needed.update([share], named(target.value)) });
  form(`Grant ${share.name}`, [choice, needed], "Grant", async (data) => {
    await grant(named(data.get("recipient")), [share.name], data);
    go();
  });
}

/** Grants a share to a new or a known recipient, and creates its activation link. */
export async function invite(share) {
  const recipients = await listRecipients();
  const named = (name) => recipients.find((one) => one.name === name);
  const [fresh, needed] = [h("fieldset", null, input("Name", "name", { required: true })), neededProperties()];
  const choose = (name) => {
    fresh.hidden = fresh.disabled = Boolean(name);
    needed.update([share], named(name));
  };
  const mayCreate = may(sharing("CreateRecipient"));
  const [active, suspended] = [false, true].map((wanted) => recipients.filter((one) => Boolean(one.suspended) === wanted).map(({ name }) => name));
  const choices = [...(mayCreate ? [["", "A new recipient"]] : []), ...active];
  const known = recipients.length > 0 && select("Recipient", "known", choices, { required: !mayCreate, onchange: ({ target }) => choose(target.value) });
  // The link of a suspended recipient would be refused.
  if (known) known.querySelector("select").append(...suspended.map((name) => h("option", { disabled: true }, `${name} (suspended)`)));
  choose(mayCreate ? "" : choices[0]);
  // It stays if its link was refused.
  let created;
  form(`Invite to ${share.name}`, [known, fresh, needed, fields(expirySelect(), linkExpirySelect())], "Create link", async (data) => {
    const [name, token] = [data.get("known") || data.get("name"), { activationLink: true, linkExpires: data.get("linkExpires"), expires: data.get("expires") || undefined }];
    const existing = created?.name === name ? created : named(data.get("known"));
    if (existing) return showIssued(await grant(existing, [share.name], data, token), name);
    const details = async () => [await contentsOf([share.name]), h("p", null, "Whoever opens the activation link first reads as this recipient.")];
    created = await change("POST", "/recipients", { name, shares: [share.name], properties: propertiesOf(data) }, undefined, details);
    // The question covered the link, which can't be planned before its recipient exists.
    showIssued(await admin("POST", path`/recipients/${name}/tokens`, token, { "if-match": `"${created.revision}"` }), name);
  });
}

const settingFields = (recipient = {}) => [
  input("Description", "description", { value: recipient.description }),
  propertyField(recipient.properties),
  input("Allowed addresses", "addresses", { value: recipient.allowedAddresses?.join(", "), placeholder: "Any", hint: "Such as 203.0.113.0/24, separated by commas." }),
  fields(LIMITS.map(([name, label]) =>
    input(label, name, { type: "number", min: 0, value: recipient.limits?.[name], placeholder: "Default" }))),
  h("small", null, "Limits apply on each node. An empty one is the default, and 0 is unlimited."),
];

function settingsOf(data, old) {
  const limits = LIMITS.filter(([name]) => data.get(name) !== "").map(([name]) => [name, Number(data.get(name))]);
  return { description: data.get("description"), properties: propertiesOf(data, old?.properties), allowedAddresses: words(data.get("addresses")), limits: Object.fromEntries(limits) };
}

/** Only what the user edited is sent, because a change of properties ends the recipient's URLs. An empty list removes one. */
function editsOf(data, shown, now) {
  const stored = ({ description = "", properties = {}, allowedAddresses = [], limits = {} }) => ({ description, properties, allowedAddresses, limits });
  const wanted = merged(stored(shown), settingsOf(data, shown), stored(now));
  return { ...changedFields(stored(now), wanted), description: wanted.description, properties: changedEntries(now.properties, wanted.properties, []) };
}

async function createRecipient() {
  const content = [input("Name", "name", { required: true }), may(sharing("GrantShare")) && await shareChoices(), settingFields()];
  form("Create recipient", content, "Create", async (data) => {
    const shares = data.getAll("shares");
    checkSingleValues(await sharesNamed(shares), propertiesOf(data));
    await change("POST", "/recipients", { name: data.get("name"), shares, ...settingsOf(data) }, undefined, () => contentsOf(shares));
    go(route(["recipients", data.get("name")]));
  });
}

async function recipientList() {
  const { recipients } = await admin("GET", "/recipients");
  const create = (style) => may(sharing("CreateRecipient")) && button("Create recipient", createRecipient, { style });
  return [
    heading("Recipients", { subtitle: "The companies and teams that read your shares.", buttons: create("primary") }),
    card(null, grid("recipients", [
      { title: "Name", value: (one) => one.name, cell: (one) => link(one.name, ["recipients", one.name]) },
      { title: "Status", value: (one) => (one.suspended ? "suspended" : one.problems?.join(", ") ?? "active"), cell: recipientStatus },
      { title: "Shares", value: (one) => one.shares?.join(", "), cell: (one) => joined((one.shares ?? []).map((name) => link(name, ["shares", name]))) },
      { title: "Profiles", isNumber: true, value: (one) => one.tokenCount ?? 0 },
      { title: "Last used", value: (one) => one.lastUsedAt, cell: (one) => time(one.lastUsedAt) },
    ], recipients, { ifEmpty: empty("No recipients yet", "A recipient has its own profiles, shares, address ranges and limits.", create()) })),
  ];
}

function access(recipient, can) {
  const { name, shares = [], limits = {} } = recipient;
  const grantButton = () => can(sharing("GrantShare")) && button("Grant shares", async () => form(`Grant shares to ${name}`, await shareChoices(recipient), "Grant", async (data) => {
    await grant(recipient, data.getAll("shares"), data);
    go();
  }));
  const granted = grid("granted shares", [
    { title: "Share", value: (share) => share, cell: (share) => link(share, ["shares", share]) },
    actionColumn((share) => may(sharing("RevokeShare")) && button("Revoke", () => revokeGrant(recipient, share), { style: "danger", subject: share })),
  ], shares, { pageSize: 10, ifEmpty: empty("No shares", "This recipient can read nothing.", grantButton()) });
  return [
    can(sharing("ListTokens")) && card("Profiles", tokenGrid(recipient.tokens ?? [], { recipient }, can)),
    h("div.columns", null,
      card("Shares", [granted, recipient.hiddenShares > 0 && muted(`It has ${recipient.hiddenShares} more that you may not see.`)], grantButton()),
      card("Details", facts([
        ["Status", recipientStatus(recipient)],
        ["Allowed addresses", recipient.allowedAddresses?.join(", ") || "Any"],
        ["Properties", propertyText(recipient.properties) && h("span.value", null, propertyText(recipient.properties))],
        ["Endpoint", recipient.endpoint],
        ...LIMITS.map(([key, label, format]) => [label, limits[key] == null ? null : limits[key] ? format(limits[key]) : "Unlimited"]),
        ["Last used", [time(recipient.lastUsedAt), recipient.lastUsedFrom && ` from ${recipient.lastUsedFrom}`]],
        ["Created", time(recipient.createdAt)],
      ]))),
  ];
}

async function recipientPage(asked, query) {
  const [recipient, can] = await Promise.all([admin("GET", path`/recipients/${asked}`), permissionsOn({ recipient: asked })]);
  const { name, suspended } = recipient;
  const update = async (fieldsToSet) => {
    await change("PATCH", path`/recipients/${name}`, fieldsToSet, recipientBasis(recipient));
    go();
  };
  const edit = async (data) => {
    const edited = changedFields(recipient.properties, propertiesOf(data, recipient.properties));
    if (Object.values(edited).some((values) => values.length > 1)) checkSingleValues(await sharesNamed(recipient.shares), edited);
    await update((now) => editsOf(data, recipient, now));
  };
  const toggle = () => update({ suspended: !suspended }).then(() => toast(`${name} is ${suspended ? "resumed" : "suspended"}.`));
  const remove = () => confirm(`Delete ${name}?`, "All its profiles stop working for good, and deleted files that only its streams need are released. To pause it instead, suspend it.", "Delete", async () => {
    await change("DELETE", path`/recipients/${name}`, undefined, recipientBasis(recipient));
    go(route(["recipients"]));
  });
  const buttons = [
    can(sharing("UpdateRecipient")) && button("Edit", () => form(`Edit ${name}`, settingFields(recipient), "Save", edit)),
    can(sharing("DeleteRecipient")) && button("Delete", remove, { style: "danger" }),
    can(sharing("UpdateRecipient")) && button(suspended ? "Resume" : "Suspend", toggle),
    can(sharing("CreateToken")) && button("Issue profile", () => issueRecipientToken(recipient), { style: "primary" }),
  ];
  return [
    heading(name, { crumbs: link("Recipients", ["recipients"]), subtitle: recipient.description, buttons }),
    (recipient.warnings ?? []).map((warning) => notice("warn", inLocalTime(warning))),
    tabs({ Access: () => access(recipient, can), Activity: may(sharing("GetActivity")) && (() => activity({ period: "7d", by: "share", recipient: recipient.id })) }, ["recipients", name], query),
  ];
}

export const recipientsPage = ([name], query) => (name ? recipientPage(name, query) : recipientList());
