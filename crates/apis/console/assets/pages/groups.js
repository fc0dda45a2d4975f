import { ApiError, admin, path, unlessDenied } from "../api.js";
import { button, checkbox, checkboxes, confirm, fields, form, input } from "../dialog.js";
import { badge, card, empty, go, joined, link } from "../dom.js";
import { actionColumn, grid } from "../grid.js";

async function edit(group, all) {
  const { policies = [], members = [] } = group ?? {};
  const choices = async (field, own) => [...new Set([...((await unlessDenied(admin("GET", `/${field}`), {}))[field] ?? []).map(({ name }) => name), ...own])];
  form(group ? `Edit ${group.name}` : "Create group", [
    !group && input("Name", "name", { required: true }),
    input("Description", "description", { value: group?.description }),
    fields(checkboxes("Policies", "policies", await choices("policies", policies), policies), checkboxes("Members", "members", await choices("users", members), members)),
    checkbox("Enabled", "enabled", { checked: group?.enabled ?? true }),
  ], group ? "Save" : "Create", async (data) => {
    if (all.some(({ name }) => name === data.get("name"))) throw new ApiError("a group with this name exists", { remedy: "choose another name, or click its Edit" });
    const wanted = data.getAll("members");
    await admin("PUT", path`/user-groups/${group?.name ?? data.get("name")}`, {
      description: data.get("description"),
      policies: data.getAll("policies"),
      enabled: data.has("enabled"),
      addMembers: wanted.filter((name) => !members.includes(name)),
      removeMembers: members.filter((name) => !wanted.includes(name)),
    });
    go();
  });
}

export async function groups() {
  const { groups: all } = await admin("GET", "/user-groups");
  const create = (style) => button("Create group", () => edit(null, all), { style });
  const remove = ({ name }) => () => confirm(`Delete ${name}?`, "Only a group without members can be deleted.", "Delete", async () => {
    await admin("DELETE", path`/user-groups/${name}`);
    go();
  });
  return card("Groups", grid("groups", [
    { title: "Name", value: (group) => group.name, cell: (group) => [group.name, " ", !group.enabled && badge("disabled", "warn")] },
    { title: "Policies", value: (group) => group.policies?.join(", ") },
    { title: "Members", value: (group) => group.members?.join(", "), cell: ({ members = [] }) => joined(members.map((name) => link(name, ["access", "users", name]))) },
    actionColumn((group) => [button("Edit", () => edit(group, all), { subject: group.name }), button("Delete", remove(group), { style: "danger", subject: group.name })]),
  ], all, { ifEmpty: empty("No groups yet", "The members of a group get its policies.", create()) }), create("primary"));
}
