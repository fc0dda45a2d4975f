import { admin, path, unlessDenied } from "../api.js";
import { ABSENT, basisOf, change, ensureUnchanged, merged } from "../changes.js";
import { button, checkbox, checkboxes, confirm, fields, form, input } from "../dialog.js";
import { badge, card, empty, facts, go, heading, joined, link, route } from "../dom.js";
import { actionColumn, grid } from "../grid.js";
import { may } from "../permissions.js";
import { grantsOf } from "./grants.js";

/** Members are stored with the users, so a group's revision does not cover them. An edit also sends those that it expects. */
async function groupBasis(group) {
  const basis = basisOf(group, path`/user-groups/${group.name}`);
  await ensureUnchanged(basis);
  return basis;
}

const settingsOf = ({ description = "", policies = [], members = [], enabled } = {}) => ({ description, policies, members, enabled });

async function edit(group) {
  const { policies = [], members = [] } = group ?? {};
  const choices = async (field, own) => [...new Set([...((await unlessDenied(admin("GET", `/${field}`), {}))[field] ?? []).map(({ name }) => name), ...own])];
  form(group ? `Edit ${group.name}` : "Create group", [
    !group && input("Name", "name", { required: true }),
    input("Description", "description", { value: group?.description }),
    fields(checkboxes("Policies", "policies", await choices("policies", policies), policies), checkboxes("Members", "members", await choices("users", members), members)),
    checkbox("Enabled", "enabled", { checked: group?.enabled ?? true }),
  ], group ? "Save" : "Create", async (data) => {
    const wanted = { description: data.get("description"), policies: data.getAll("policies"), members: data.getAll("members"), enabled: data.has("enabled") };
    await change("PUT", path`/user-groups/${group?.name ?? data.get("name")}`, (now) => {
      const [{ members: after, ...rest }, before] = [merged(settingsOf(group), wanted, settingsOf(now)), now.members ?? []];
      return { ...rest, expectedMembers: before, addMembers: after.filter((name) => !before.includes(name)), removeMembers: before.filter((name) => !after.includes(name)) };
    }, group ? await groupBasis(group) : ABSENT);
    go();
  });
}

const remove = (group) => confirm(`Delete ${group.name}?`, "Only a group without members can be deleted. Its grants go with it.", "Delete", async () => {
  await change("DELETE", path`/user-groups/${group.name}`, undefined, await groupBasis(group));
  go(route(["access"], { tab: "Groups" }));
});

const buttons = (group) => [
  may("admin:AddUserToGroup") && button("Edit", () => edit(group), { subject: group.name }),
  may("admin:RemoveUserFromGroup") && button("Delete", () => remove(group), { style: "danger", subject: group.name }),
];
const memberLinks = ({ members = [] }) => joined(members.map((name) => link(name, ["access", "users", name])));

export async function groupPage(name) {
  const group = await admin("GET", path`/user-groups/${name}`);
  return [
    heading(group.name, { crumbs: link("Groups", ["access"], { tab: "Groups" }), subtitle: group.description, buttons: buttons(group) }),
    card(null, facts([
      ["Status", group.enabled ? badge("enabled", "good") : [badge("disabled", "warn"), " Its policies and grants have no effect."]],
      ["Policies", group.policies.join(", ") || "None"],
      ["Members", group.members?.length ? memberLinks(group) : "None"],
    ])),
    grantsOf("group", group),
  ];
}

export async function groups() {
  const { groups: all } = await admin("GET", "/user-groups");
  const create = (style) => may("admin:AddUserToGroup") && button("Create group", () => edit(), { style });
  return card("Groups", grid("groups", [
    { title: "Name", value: (group) => group.name, cell: (group) => [link(group.name, ["access", "groups", group.name]), " ", !group.enabled && badge("disabled", "warn")] },
    { title: "Policies", value: (group) => group.policies?.join(", ") },
    { title: "Members", value: (group) => group.members?.join(", "), cell: memberLinks },
    actionColumn(buttons),
  ], all, { ifEmpty: empty("No groups yet", "The members of a group get its policies and grants.", create()) }), create("primary"));
}
