// Issues, lists and revokes the credentials of shares and recipients.

import { path } from "../api.js";
import { basisOf, change, recipientBasis, shareBasis } from "../changes.js";
import { button, checkbox, confirm, copyable, fields, form, input, select, show } from "../dialog.js";
import { badge, empty, facts, go, h, link, muted, notice, row, saveFile, toast } from "../dom.js";
import { time, words } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { sharing } from "../permissions.js";
import { contentsOf } from "./share-rules.js";

const TYPES = { bearer: "Bearer token", oauth: "OAuth2 client", oidc: "OIDC federation" };

export const expirySelect = (value = "90d", unset = "Never") =>
  select("Expires", "expires", [["7d", "In 7 days"], ["30d", "In 30 days"], ["90d", "In 90 days"], ["365d", "In a year"], ["", unset]], { value });

export const linkExpirySelect = () => select("The link works for", "linkExpires", [["24h", "A day"], ["72h", "3 days"], ["7d", "A week"], ["30d", "30 days"]], { value: "72h" });

const OVERLAPS = [["0", "At once"], ["1h", "After an hour"], ["1d", "After a day"], ["7d", "After a week"]];
const afterDownload = (overlap) => `${OVERLAPS.find(([value]) => value === overlap)?.[1] ?? `After ${overlap}`}, counted from the download`;

export function showIssued(issued, name, isSuspended) {
  const file = `${name}.share`;
  const endpoint = issued.guessedEndpoint && notice("",
    `The profile points to ${issued.guessedEndpoint}. If recipients use another address, `,
    link("set it", ["settings"], { search: "delta_sharing.endpoint" }), " and issue a new one.");
  const old = issued.replaced;
  const terms = [
    facts([
      ["The link works until", issued.linkExpiresAt && time(issued.linkExpiresAt)],
      ["The profile expires", time(issued.expiresAt)],
      ["The old profile ends", old && (old.pendingOverlap ? afterDownload(old.pendingOverlap) : time(old.expiresAt))],
    ]),
    isSuspended && notice("warn", `${name} is suspended, so this is refused until you resume it.`),
  ];
  if (issued.activationUrl) {
    show("Activation link created", [notice("warn", "Send this link to the recipient. It downloads the profile once, and is not shown again."), copyable("Link", issued.activationUrl), terms, endpoint]);
  } else {
    show("Profile issued", [
      notice("warn", "Download the profile now. It is the recipient's credential, and is not shown again."),
      row(button("Download profile", () => saveFile(file, `${JSON.stringify(issued.profile, null, 2)}\n`), { style: "primary" })),
      copyable("Portal", issued.profile.endpoint.replace(/\/v1(\/federation\/[^/]+)?$/, "/portal")),
      muted("With the profile, this page shows the recipient its tables, and code for each client."),
      terms,
      endpoint,
    ]);
  }
  go();
}

/** The choice of an activation link, and its lifetime. */
function linkFields(checked) {
  const lifetime = Object.assign(linkExpirySelect(), { hidden: !checked });
  const onchange = ({ target }) => (lifetime.hidden = !target.checked);
  return h("div.stack", null, checkbox("Send an activation link instead of the profile", "link", { checked, onchange, hint: "The secret then never passes through your hands." }), lifetime);
}

const linkOf = (data) => (data.has("link") ? { activationLink: true, linkExpires: data.get("linkExpires") } : {});
const common = (data) => ({ description: data.get("description"), expires: data.get("expires") || undefined });
const description = () => input("Description", "description", { hint: "Who or what uses it. Shown in the activity." });

export function issueShareToken(share) {
  form("Issue profile", [description(), expirySelect()], "Issue", async (data) =>
    showIssued(await change("POST", path`/shares/${share.name}/tokens`, common(data), shareBasis(share), () => contentsOf([share.name])), share.name));
}

async function issueTo(recipient, route, request) {
  const basis = recipientBasis(recipient);
  showIssued(await change("POST", path`/recipients/${recipient.name}/${route}`, request, basis, () => contentsOf(basis.seen.shares)), recipient.name, basis.seen.suspended);
}

export function issueRecipientToken(recipient) {
  const federation = fields(input("Issuer URL", "issuer"), input("Audiences", "audiences"), input("Subjects", "subjects"));
  const activation = linkFields(false);
  const onchange = ({ target }) => (federation.hidden = !(activation.hidden = target.value === "oidc"));
  federation.hidden = true;
  form("Issue profile", [select("Type", "type", Object.entries(TYPES), { onchange }), federation, description(), expirySelect(), activation], "Issue", async (data) => {
    const request = data.get("type") === "oidc"
      ? { federation: { issuer: data.get("issuer"), audiences: words(data.get("audiences")), subjects: words(data.get("subjects")) } }
      : linkOf(data);
    await issueTo(recipient, "tokens", { ...common(data), type: data.get("type"), ...request });
  });
}

/** For a token with an unused replacement, this repeats the rotation. */
function rotate(recipient, token) {
  const hint = "Counted from when the recipient downloads the new profile from a link, or else from now. Choose “At once” after a leak.";
  const overlap = select("The old profile ends", "overlap", OVERLAPS, { value: token.pendingOverlap ?? "1d", hint });
  if (token.pendingOverlap && !OVERLAPS.some(([value]) => value === token.pendingOverlap)) {
    overlap.querySelector("select").append(h("option", { value: token.pendingOverlap, selected: true }, `After ${token.pendingOverlap}`));
  }
  const repeat = token.replacedBy && h("p", null, "The unused link or profile of the last rotation stops working. An overlap that has begun is not extended.");
  form("Rotate profile", [repeat, overlap, expirySelect("", "After as long as the old one"), linkFields(true)], "Rotate", (data) =>
    issueTo(recipient, "rotate", { tokenId: token.tokenId, overlap: data.get("overlap"), expires: data.get("expires") || undefined, ...linkOf(data) }));
}

function status(token) {
  if (token.expired) return badge("expired", "bad");
  if (token.linkExpiresAt) return badge("not activated", "warn");
  if (token.pendingOverlap) return badge("rotation pending", "warn");
  if (token.replacedBy) return badge("rotated", "warn");
  return token.expiresSoon ? badge("expires soon", "warn") : badge("active", "good");
}

/** Of a recipient, whose tokens can be rotated too, or of a share. */
export function tokenGrid(tokens, { recipient, share }, can) {
  const issue = can(sharing("CreateToken")) && button("Issue profile", () => (recipient ? issueRecipientToken(recipient) : issueShareToken(share)));
  const subject = (token) => token.description || token.tokenId;
  const remove = async (token, outcome) => {
    const url = path`/tokens/${token.tokenId}`;
    await change("DELETE", url, undefined, basisOf(token, url));
    toast(outcome);
    go();
  };
  const revoke = (token) => () =>
    confirm("Revoke profile?", `"${subject(token)}" stops working within a second, with all URLs that were issued for it.`, "Revoke", () => remove(token, "Profile revoked."));
  const replacementOf = (token) => tokens.find(({ tokenId }) => tokenId === token.replacedBy);
  const rotation = (token) => {
    const next = replacementOf(token);
    const isAwaited = token.linkExpiresAt && tokens.some((old) => replacementOf(old) === token);
    const text = token.replacedBy ? next && !next.lastUsedAt && !next.replacedBy && "Rotate again" : !isAwaited && "Rotate";
    return text && button(text, () => rotate(recipient, token), { subject: subject(token) });
  };
  const removal = (token) => (tokens.some((old) => old.pendingOverlap && replacementOf(old) === token)
    ? button("Cancel rotation", () => remove(token, "The link no longer works, and the old profile stays."), { subject: subject(token) })
    : button("Revoke", revoke(token), { style: "danger", subject: subject(token) }));
  return grid("profiles", [
    { title: "Description", value: subject, cell: (token) => token.description || muted(token.tokenId) },
    { title: "Type", value: (token) => TYPES[token.type ?? "bearer"] ?? token.type },
    { title: "Status", cell: (token) => [status(token), token.linkExpiresAt && !token.expired && h("div", null, muted("The link works until ", time(token.linkExpiresAt)))] },
    { title: "Expires", value: (token) => token.expiresAt, cell: (token) => time(token.expiresAt) },
    { title: "Last used", value: (token) => token.lastUsedAt, cell: (token) => time(token.lastUsedAt) },
    actionColumn((token) => [
      recipient && issue && token.type !== "oidc" && rotation(token),
      can(sharing("DeleteToken")) && removal(token),
    ]),
  ], tokens, { ifEmpty: empty("No profiles", "A profile is the file that pandas, Spark, Databricks or Power BI opens.", issue) });
}
