// Issues, lists and revokes the credentials of shares and recipients.

import { path } from "../api.js";
import { basisOf, change, recipientBasis, shareBasis } from "../changes.js";
import { button, checkbox, confirm, copyable, fields, form, input, select, show } from "../dialog.js";
import { badge, empty, go, link, muted, notice, row, saveFile, toast } from "../dom.js";
import { time, words } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { sharing } from "../permissions.js";
import { contentsOf } from "./share-rules.js";

const TYPES = { bearer: "Bearer token", oauth: "OAuth2 client", oidc: "OIDC federation" };

export const expirySelect = (value = "90d", unset = "Never") =>
  select("Expires", "expires", [["7d", "In 7 days"], ["30d", "In 30 days"], ["90d", "In 90 days"], ["365d", "In a year"], ["", unset]], { value });

export function showIssued(issued, name) {
  const file = `${name}.share`;
  const endpoint = issued.guessedEndpoint && notice("",
    `The profile points to ${issued.guessedEndpoint}. If recipients use another address, `,
    link("set it", ["settings"], { search: "delta_sharing.endpoint" }), " and issue a new one.");
  if (issued.activationUrl) {
    show("Activation link created", [notice("warn", "Send this link to the recipient. It downloads the profile once, and is not shown again."), copyable("Link", issued.activationUrl), endpoint]);
  } else {
    show("Profile issued", [
      notice("warn", "Download the profile now. It is the recipient's credential, and is not shown again."),
      row(button("Download profile", () => saveFile(file, `${JSON.stringify(issued.profile, null, 2)}\n`), { style: "primary" })),
      copyable("Portal", issued.profile.endpoint.replace(/\/v1(\/federation\/[^/]+)?$/, "/portal")),
      muted("With the profile, this page shows the recipient its tables, and code for each client."),
      endpoint,
    ]);
  }
  go();
}

const linkBox = () => checkbox("Send an activation link instead of the profile", "link", { hint: "The secret then never passes through your hands." });
const common = (data) => ({ description: data.get("description"), expires: data.get("expires") || undefined });
const description = () => input("Description", "description", { hint: "Who or what uses it. Shown in the activity." });

export function issueShareToken(share) {
  form("Issue profile", [description(), expirySelect()], "Issue", async (data) =>
    showIssued(await change("POST", path`/shares/${share.name}/tokens`, common(data), shareBasis(share), () => contentsOf([share.name])), share.name));
}

async function issueTo(recipient, route, request) {
  const basis = recipientBasis(recipient);
  showIssued(await change("POST", path`/recipients/${recipient.name}/${route}`, request, basis, () => contentsOf(basis.seen.shares)), recipient.name);
}

export function issueRecipientToken(recipient) {
  const federation = fields(input("Issuer URL", "issuer"), input("Audiences", "audiences"), input("Subjects", "subjects"));
  const activation = linkBox();
  const onchange = ({ target }) => (federation.hidden = !(activation.hidden = target.value === "oidc"));
  federation.hidden = true;
  form("Issue profile", [select("Type", "type", Object.entries(TYPES), { onchange }), federation, description(), expirySelect(), activation], "Issue", async (data) => {
    const request = data.get("type") === "oidc"
      ? { federation: { issuer: data.get("issuer"), audiences: words(data.get("audiences")), subjects: words(data.get("subjects")) } }
      : { activationLink: data.has("link") };
    await issueTo(recipient, "tokens", { ...common(data), type: data.get("type"), ...request });
  });
}

function rotate(recipient, token) {
  const overlap = select("The old one keeps working for", "overlap", [["1h", "An hour"], ["24h", "A day"], ["7d", "A week"]], { value: "24h" });
  form("Rotate profile", [overlap, expirySelect("", "After as long as the old one"), linkBox()], "Rotate", async (data) => {
    const request = { tokenId: token.tokenId, activationLink: data.has("link"), overlap: data.get("overlap"), expires: data.get("expires") || undefined };
    await issueTo(recipient, "rotate", request);
  });
}

function status(token) {
  if (token.expired) return badge("expired", "bad");
  if (token.linkExpiresAt) return badge("not activated", "warn");
  if (token.replacedBy) return badge("rotated", "warn");
  return token.expiresSoon ? badge("expires soon", "warn") : badge("active", "good");
}

/** Of a recipient, whose tokens can be rotated too, or of a share. */
export function tokenGrid(tokens, { recipient, share }, can) {
  const issue = can(sharing("CreateToken")) && button("Issue profile", () => (recipient ? issueRecipientToken(recipient) : issueShareToken(share)));
  const subject = (token) => token.description || token.tokenId;
  const revoke = (token) => () => confirm("Revoke profile?", `"${subject(token)}" stops working within a second, with all URLs that were issued for it.`, "Revoke", async () => {
    const url = path`/tokens/${token.tokenId}`;
    await change("DELETE", url, undefined, basisOf(token, url));
    toast("Profile revoked.");
    go();
  });
  return grid("profiles", [
    { title: "Description", value: subject, cell: (token) => token.description || muted(token.tokenId) },
    { title: "Type", value: (token) => TYPES[token.type ?? "bearer"] ?? token.type },
    { title: "Status", cell: status },
    { title: "Expires", value: (token) => token.expiresAt, cell: (token) => time(token.expiresAt) },
    { title: "Last used", value: (token) => token.lastUsedAt, cell: (token) => time(token.lastUsedAt) },
    actionColumn((token) => [
      recipient && issue && token.type !== "oidc" && !token.replacedBy && button("Rotate", () => rotate(recipient, token), { subject: subject(token) }),
      can(sharing("DeleteToken")) && button("Revoke", revoke(token), { style: "danger", subject: subject(token) }),
    ]),
  ], tokens, { ifEmpty: empty("No profiles", "A profile is the file that pandas, Spark, Databricks or Power BI opens.", issue) });
}
