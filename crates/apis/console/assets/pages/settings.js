import { admin, path } from "../api.js";
import { basisOf, change } from "../changes.js";
import { button, form, input } from "../dialog.js";
import { card, go, h, heading, muted, notice, route, toast } from "../dom.js";
import { actionColumn, grid } from "../grid.js";
import { may } from "../permissions.js";

const list = async () => (await admin("GET", "/config")).settings;

export async function settingsPage(_, { search }) {
  const edit = (setting, { key, meaning, value } = setting) => () => form(key, [h("p", null, meaning), input("Value", "value", { value, hint: "Leave it empty for the default." })], "Save", async (data) => {
    await change("PUT", path`/config/${key}`, { value: data.get("value") || null }, basisOf(setting, async () => (await list()).find((one) => one.key === key)));
    toast(`Saved ${key}.`);
    go(route(["settings"], { search }));
  });
  return [
    heading("Settings", { subtitle: "They apply to all nodes, without a restart." }),
    card(null, grid("settings", [
      { title: "Setting", value: (one) => `${one.key} ${one.meaning}`, cell: (one) => [h("code", null, one.key), h("small.below", null, one.meaning)] },
      { title: "Value", value: (one) => one.value, cell: (one) => [one.value ?? muted("Default"), one.overriddenBy && notice("warn", `This node uses ${one.overriddenBy}`)] },
      actionColumn((one) => may("admin:ConfigUpdate") && button("Edit", edit(one), { subject: one.key })),
    ], await list(), { pageSize: 200, search, onShow: (_, text) => (search = text) })),
  ];
}
