// The properties of a recipient in forms.

import { ApiError } from "../api.js";
import { input, textarea } from "../dialog.js";
import { fill, h } from "../dom.js";

const lines = (text) => text.split(/\r?\n/).filter((line) => line.trim());

export const propertyText = (properties = {}) => Object.entries(properties).flatMap(([name, values]) => values.map((value) => `${name}=${value}`)).join("\n");

export const propertyField = (properties) =>
  textarea("Properties", "properties", { rows: 2, value: propertyText(properties), hint: "For filters with current_recipient('NAME'). One NAME=VALUE on each line; repeat a name for several values." });

/** Those of `propertyField`, and those of `neededProperties`. */
export function propertiesOf(data, shown = {}) {
  const text = data.get("properties")?.replaceAll("\r", "") ?? "";
  // A stored value may have a line break, so untouched text is not parsed.
  const isUntouched = text === propertyText(shown);
  const all = new Map(isUntouched ? Object.entries(shown) : []);
  const asked = [...data].filter(([key]) => key.startsWith("property:")).flatMap(([key, values]) => lines(values).map((value) => `${key.slice("property:".length)}=${value}`));
  for (const line of [...(isUntouched ? [] : lines(text)), ...asked]) {
    const [, name, value] = line.match(/^([^=]+)=(.*)$/) ?? [];
    if (!name) throw new ApiError(`the property "${line}" is not written as NAME=VALUE`);
    all.set(name, [...(all.get(name) ?? []), value]);
  }
  return Object.fromEntries(all);
}

/** Refuses several values of a property that a filter of one of the shares compares with one value: the recipient could read nothing. */
export function checkSingleValues(shares, properties = {}) {
  for (const { name: share, singleValuedProperties = [] } of shares) {
    const name = singleValuedProperties.find((one) => Object.hasOwn(properties, one) && new Set(properties[one]).size > 1);
    if (name) throw new ApiError(`the share ${share} takes one value of the property ${name}`, { remedy: `keep one value, or ${useIn(name)}` });
  }
}

const useIn = (name) => `write the share's filter with IN (current_recipient('${name}'))`;

/** `update(shares, recipient)` asks for each property that the filters of the shares need and the recipient lacks. */
export function neededProperties() {
  const [box, inputs] = [h("div.stack"), new Map()];
  const inputOf = (name, isSingle) => {
    const [label, field, key] = [`Property ${name}`, `property:${name}`, `${isSingle} ${name}`];
    const hint = `A filter of the share selects rows by it. ${isSingle ? `It takes one value. For several, ${useIn(name)}.` : "One value on each line."}`;
    if (!inputs.has(key)) inputs.set(key, isSingle ? input(label, field, { required: true, hint }) : textarea(label, field, { rows: 2, required: true, hint }));
    return inputs.get(key);
  };
  return Object.assign(box, {
    update(shares, { properties = {} } = {}) {
      const names = [...new Set(shares.flatMap((share) => share.requiredProperties ?? []))];
      const isSingle = (name) => shares.some((share) => share.singleValuedProperties?.includes(name));
      return fill(box, names.map((name) => (Object.hasOwn(properties, name) ? h("p.muted", null, `Its property ${name} is ${properties[name].join(", ")}.`) : inputOf(name, isSingle(name)))));
    },
  });
}
