import { admin, path, unlessDenied } from "../api.js";
import { button, checkboxes, confirm, fields, form, input } from "../dialog.js";
import { badge, card, empty, facts, go, h, heading, joined, link, muted, notice, route, tabs, toast } from "../dom.js";
import { bytes, count, time, words } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { activity } from "./activity.js";
import { issueRecipientToken, tokenGrid } from "./tokens.js";

const LIMITS = [["requestsPerSecond", "Requests per second", count], ["concurrency", "Concurrent requests", count], ["bytesPerSecond", "Bytes per second", bytes]];

export const recipientStatus = (recipient) => (recipient.suspended ? badge("suspended", "warn") : badge("active", "good"));

export function revokeGrant(recipient, share) {
  confirm(`Revoke ${share}?`, `${recipient} loses access to it within a second.`, "Revoke", async () => {
    await admin("POST", path`/recipients/${recipient}/revoke`, { shares: [share] });
    go();
  });
}

const shareNames = async () => (await unlessDenied(admin("GET", "/shares"), { shares: [] })).shares.map(({ name }) => name);

const settingFields = (recipient = {}) => [
  input("Description", "description", { value: recipient.description }),
  input("Allowed addresses", "addresses", { value: recipient.allowedAddresses?.join(", "), placeholder: "Any", hint: "Such as 203.0.113.0/24, separated by commas." }),
  fields(LIMITS.map(([name, label]) =>
    input(label, name, { type: "number", min: 0, value: recipient.limits?.[name], placeholder: "Default", required: recipient.limits?.[name] != null }))),
  h("small", null, "Limits apply on each node. 0 is unlimited."),
];

function settingsOf(data) {
  const limits = LIMITS.filter(([name]) => data.get(name) !== "").map(([name]) => [name, Number(data.get(name))]);
  return { description: data.get("description"), allowedAddresses: words(data.get("addresses")), limits: Object.fromEntries(limits) };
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
    ], recipients, { ifEmpty: empty("No recipients yet", "A recipient has its own profiles, shares, address ranges and limits.") })),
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
  ], shares, { pageSize: 10, ifEmpty: empty("No shares", "This recipient can read nothing.") });
  return [
    card("Profiles", tokenGrid(recipient.tokens ?? [], name)),
    h("div.columns", null,
      card("Shares", [granted, recipient.hiddenShares > 0 && muted(`It has ${recipient.hiddenShares} more that you may not see.`)], button("Grant shares", grant)),
      card("Details", facts([
        ["Status", recipientStatus(recipient)],
        ["Allowed addresses", recipient.allowedAddresses?.join(", ") || "Any"],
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
    button("Edit", () => form(`Edit ${name}`, settingFields(recipient), "Save", (data) => change(settingsOf(data)))),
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
