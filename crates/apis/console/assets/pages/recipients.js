import { ApiError, admin, path, unlessDenied } from "../api.js";
import { button, checkboxes, confirm, fields, form, input, select, textarea } from "../dialog.js";
import { badge, card, empty, facts, go, h, heading, joined, link, muted, notice, route, tabs, toast } from "../dom.js";
import { bytes, count, time, words } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { activity } from "./activity.js";
import { expirySelect, issueRecipientToken, showIssued, tokenGrid } from "./tokens.js";

const LIMITS = [["requestsPerSecond", "Requests per second", count], ["concurrency", "Concurrent requests", count], ["bytesPerSecond", "Bytes per second", bytes]];

export const recipientStatus = (recipient) => (recipient.suspended ? badge("suspended", "warn") : badge("active", "good"));

export function revokeGrant(recipient, share) {
  confirm(`Revoke ${share}?`, `${recipient} loses access to it within a second.`, "Revoke", async () => {
    await admin("POST", path`/recipients/${recipient}/revoke`, { shares: [share] });
    go();
  });
}

const shareNames = async () => (await unlessDenied(admin("GET", "/shares"), { shares: [] })).shares.map(({ name }) => name);

const propertyText = (properties = {}) => Object.entries(properties).flatMap(([name, values]) => values.map((value) => `${name}=${value}`)).join("\n");
const propertyField = (properties) =>
  textarea("Properties", "properties", { rows: 2, value: propertyText(properties), hint: "For filters with current_recipient('NAME'). One NAME=VALUE on each line." });

/** Nothing if they are unchanged, because a change ends the recipient's URLs. An empty list removes a property. */
function propertiesOf(data, old = {}) {
  const text = data.get("properties").replaceAll("\r", "");
  if (text === propertyText(old)) return undefined;
  const all = new Map(Object.keys(old).map((name) => [name, []]));
  for (const line of text.split("\n").filter((one) => one.trim())) {
    const [, name, value] = line.match(/^([^=]+)=(.*)$/) ?? [];
    if (!name) throw new ApiError(`the property "${line}" is not written as NAME=VALUE`);
    all.set(name, [...(all.get(name) ?? []), value]);
  }
  return Object.fromEntries(all);
}

/** Grants a share to a new or a known recipient, and creates its activation link. */
export async function invite(share) {
  const { recipients } = await unlessDenied(admin("GET", "/recipients"), { recipients: [] });
  const fresh = h("fieldset.stack", null, input("Name", "name", { required: true }), propertyField());
  const onchange = ({ target }) => (fresh.hidden = fresh.disabled = target.value !== "");
  const known = recipients.length > 0 && select("Recipient", "known", [["", "A new recipient"], ...recipients.map(({ name }) => name)], { onchange });
  let created;
  form(`Invite to ${share}`, [known, fresh, expirySelect()], "Create link", async (data) => {
    const name = data.get("known") || data.get("name");
    if (data.get("known")) await admin("POST", path`/recipients/${name}/grant`, { shares: [share] });
    else if (created?.name === name) created = await admin("PATCH", path`/recipients/${name}`, { description: "", properties: propertiesOf(data, created.properties) });
    else created = await admin("POST", "/recipients", { name, shares: [share], properties: propertiesOf(data) });
    showIssued(await admin("POST", path`/recipients/${name}/tokens`, { activationLink: true, expires: data.get("expires") || undefined }), name);
  });
}

const settingFields = (recipient = {}) => [
  input("Description", "description", { value: recipient.description }),
  propertyField(recipient.properties),
  input("Allowed addresses", "addresses", { value: recipient.allowedAddresses?.join(", "), placeholder: "Any", hint: "Such as 203.0.113.0/24, separated by commas." }),
  fields(LIMITS.map(([name, label]) =>
    input(label, name, { type: "number", min: 0, value: recipient.limits?.[name], placeholder: "Default", required: recipient.limits?.[name] != null }))),
  h("small", null, "Limits apply on each node. 0 is unlimited."),
];

function settingsOf(data, old) {
  const limits = LIMITS.filter(([name]) => data.get(name) !== "").map(([name]) => [name, Number(data.get(name))]);
  return { description: data.get("description"), properties: propertiesOf(data, old?.properties), allowedAddresses: words(data.get("addresses")), limits: Object.fromEntries(limits) };
}

async function createRecipient() {
  const content = [input("Name", "name", { required: true }), checkboxes("Shares", "shares", await shareNames()), settingFields()];
  form("Create recipient", content, "Create", async (data) => {
    await admin("POST", "/recipients", { name: data.get("name"), shares: data.getAll("shares"), ...settingsOf(data) });
    go(route(["recipients", data.get("name")]));
  });
}

async function recipientList() {
  const { recipients } = await admin("GET", "/recipients");
  const buttons = button("Create recipient", createRecipient, { style: "primary" });
  return [
    heading("Recipients", { subtitle: "The companies and teams that read your shares.", buttons }),
    card(null, grid("recipients", [
      { title: "Name", value: (one) => one.name, cell: (one) => link(one.name, ["recipients", one.name]) },
      { title: "Status", cell: recipientStatus },
      { title: "Shares", value: (one) => one.shares?.join(", "), cell: (one) => joined((one.shares ?? []).map((name) => link(name, ["shares", name]))) },
      { title: "Profiles", isNumber: true, value: (one) => one.tokenCount ?? 0 },
      { title: "Last used", value: (one) => one.lastUsedAt, cell: (one) => time(one.lastUsedAt) },
    ], recipients, { ifEmpty: empty("No recipients yet", "A recipient has its own profiles, shares, address ranges and limits.", button("Create recipient", createRecipient)) })),
  ];
}

function access(recipient) {
  const { name, shares = [], limits = {} } = recipient;
  const grant = async () => {
    const others = (await shareNames()).filter((share) => !shares.includes(share));
    form(`Grant shares to ${name}`, checkboxes("Shares", "shares", others), "Grant", async (data) => {
      await admin("POST", path`/recipients/${name}/grant`, { shares: data.getAll("shares") });
      go();
    });
  };
  const granted = grid("granted shares", [
    { title: "Share", value: (share) => share, cell: (share) => link(share, ["shares", share]) },
    actionColumn((share) => button("Revoke", () => revokeGrant(name, share), { style: "danger", subject: share })),
  ], shares, { pageSize: 10, ifEmpty: empty("No shares", "This recipient can read nothing.", button("Grant shares", grant)) });
  return [
    card("Profiles", tokenGrid(recipient.tokens ?? [], { recipient: name })),
    h("div.columns", null,
      card("Shares", [granted, recipient.hiddenShares > 0 && muted(`It has ${recipient.hiddenShares} more that you may not see.`)], button("Grant shares", grant)),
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
  const recipient = await admin("GET", path`/recipients/${asked}`);
  const { name, suspended } = recipient;
  const change = async (fieldsToSet) => {
    await admin("PATCH", path`/recipients/${name}`, fieldsToSet);
    go();
  };
  const toggle = () => change({ suspended: !suspended }).then(() => toast(`${name} is ${suspended ? "resumed" : "suspended"}.`));
  const remove = () => confirm(`Delete ${name}?`, "All its profiles stop working for good. To pause it instead, suspend it.", "Delete", async () => {
    await admin("DELETE", path`/recipients/${name}`);
    go(route(["recipients"]));
  });
  const buttons = [
    button("Edit", () => form(`Edit ${name}`, settingFields(recipient), "Save", (data) => change(settingsOf(data, recipient)))),
    button("Delete", remove, { style: "danger" }),
    button(suspended ? "Resume" : "Suspend", toggle),
    button("Issue profile", () => issueRecipientToken(name), { style: "primary" }),
  ];
  return [
    heading(name, { crumbs: link("Recipients", ["recipients"]), subtitle: recipient.description, buttons }),
    (recipient.warnings ?? []).map((warning) => notice("warn", warning)),
    tabs({ Access: () => access(recipient), Activity: () => activity({ period: "7d", by: "share", recipient: name }) }, ["recipients", name], query),
  ];
}

export const recipientsPage = ([name], query) => (name ? recipientPage(name, query) : recipientList());
