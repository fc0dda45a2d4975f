// A bucket's versioning, encryption, Object Lock, quota, lifecycle rules and policy.

import { ApiError, admin, escapeXml, path, s3, xmlAll, xmlText } from "../api.js";
import { button, confirm, fields, form, input, select, textarea } from "../dialog.js";
import { badge, card, go, h, heading, later, link, muted, notice } from "../dom.js";
import { bytes } from "../format.js";
import { actionColumn, grid } from "../grid.js";

const GIB = 2 ** 30;
const element = (name, content) => (content ? `<${name}>${content}</${name}>` : "");
const editor = (title, content, save, options) => button("Edit", () => form(title, content(), "Save", (data) => save(data).then(() => go()), options), { subject: title });

/** A configuration of S3. It is empty if the bucket has none. */
const configuration = (bucket, name) => ({
  read: () => s3("GET", `${path`/${bucket}`}?${name}`).catch((error) => (error.status === 404 && error.code !== "NoSuchBucket" ? "" : Promise.reject(error))),
  write: (body) => s3(body ? "PUT" : "DELETE", `${path`/${bucket}`}?${name}`, { body: body || undefined }),
});

async function versioning(bucket) {
  const { read, write } = configuration(bucket, "versioning");
  const value = xmlText(await read(), "Status");
  return card("Versioning", value ?? "Off", editor("Versioning",
    () => select("Status", "status", ["Enabled", "Suspended"], { value, hint: "Old versions take space until a lifecycle rule expires them." }),
    (data) => write(element("VersioningConfiguration", element("Status", data.get("status"))))));
}

async function encryption(bucket) {
  const { read, write } = configuration(bucket, "encryption");
  const [xml, kinds] = [await read(), { "": "The store's default", AES256: "SSE-S3", "aws:kms": "SSE-KMS" }];
  const [value = "", key] = ["SSEAlgorithm", "KMSMasterKeyID"].map((name) => xmlText(xml, name));
  const rule = (data) => element("SSEAlgorithm", data.get("kind")) + element("KMSMasterKeyID", data.get("kind") === "aws:kms" && escapeXml(data.get("key")));
  return card("Encryption", `${kinds[value]} ${key ?? ""}`, editor("Encryption",
    () => [select("New objects get", "kind", Object.entries(kinds), { value }), input("KMS key", "key", { value: key, hint: "For SSE-KMS." })],
    (data) => write(element("ServerSideEncryptionConfiguration", element("Rule", element("ApplyServerSideEncryptionByDefault", rule(data)))))));
}

async function objectLock(bucket) {
  const xml = await configuration(bucket, "object-lock").read();
  const [mode, days, years] = ["Mode", "Days", "Years"].map((name) => xmlText(xml, name));
  return card("Object Lock", mode ? `${mode} for ${days ? `${days} days` : `${years} years`} by default` : xml ? "On, without a default retention" : "Off");
}

async function quota(bucket) {
  const now = await admin("GET", path`/buckets/${bucket}/quota`);
  return card("Quota", now.bytes ? `${bytes(now.bytes)}${now.usedBytes == null ? "" : `, with ${bytes(now.usedBytes)} used`}` : "None", editor("Quota",
    () => input("GiB", "size", { type: "number", min: 0, step: "any", value: now.bytes / GIB, hint: "0 is unlimited." }),
    (data) => admin("PUT", path`/buckets/${bucket}/quota`, { bytes: Math.ceil(data.get("size") * GIB) })));
}

/** Other rules are written back as they are, so what this page does not show is kept. */
async function lifecycle(bucket) {
  const { read, write } = configuration(bucket, "lifecycle");
  const change = async (edit) => {
    await write(element("LifecycleConfiguration", edit(xmlAll(await read(), "Rule")).map((rule) => element("Rule", rule)).join("")));
    go();
  };
  const days = (label, name) => input(label, name, { type: "number", min: 1, placeholder: "Never" });
  const add = () => form("Add lifecycle rule", [
    input("Name", "name", { required: true }), input("Prefix", "prefix", { placeholder: "The whole bucket" }),
    fields(days("Expire objects after days", "current"), days("Delete old versions after days", "old")),
    notice("warn", "The rule also deletes objects that are already that old."),
  ], "Add", (data) => {
    const effects = element("Expiration", element("Days", data.get("current"))) + element("NoncurrentVersionExpiration", element("NoncurrentDays", data.get("old")));
    if (!effects) throw new ApiError("the rule does nothing", { remedy: "enter a number of days" });
    return change((rules) => [...rules, `${element("ID", escapeXml(data.get("name")))}<Status>Enabled</Status><Filter><Prefix>${escapeXml(data.get("prefix"))}</Prefix></Filter>${effects}`]);
  });
  const remove = (rule) => () => confirm("Remove the rule?", "It expires nothing more.", "Remove", () => change((rules) => rules.filter((other) => other !== rule)));
  const after = (name, rule) => xmlText(rule, name) && `After ${xmlText(rule, name)} days`;
  return card("Lifecycle", grid("lifecycle rules", [
    { title: "Name", cell: (rule) => [xmlText(rule, "ID"), " ", xmlText(rule, "Status") !== "Enabled" && badge("disabled")] },
    { title: "Prefix", cell: (rule) => [xmlText(rule, "Prefix") || muted("Any"), " ", /<(Tag|ObjectSize|Newer|Abort|ExpiredObject)/.test(rule) && badge("has further settings")] },
    { title: "Objects expire", cell: (rule) => after("Days", rule) ?? xmlText(rule, "Date") ?? muted("–") },
    { title: "Old versions expire", cell: (rule) => after("NoncurrentDays", rule) ?? muted("–") },
    actionColumn((rule) => button("Remove", remove(rule), { style: "danger", subject: xmlText(rule, "ID") })),
  ], xmlAll(await read(), "Rule"), { ifEmpty: "Nothing expires." }), button("Add rule", add));
}

async function policy(bucket) {
  const { read, write } = configuration(bucket, "policy");
  const value = await read();
  return card("Bucket policy", value ? h("pre", null, value) : "None. Only the policies of users apply.", editor("Bucket policy",
    () => textarea("Document", "document", { value, rows: 16, hint: "Leave it empty to remove the policy." }), (data) => write(data.get("document").trim()), { isWide: true }));
}

export function rulesPage(bucket) {
  const parts = (...all) => all.map((part) => later(() => part(bucket)));
  return [
    heading("Rules", { crumbs: [link("Buckets", ["buckets"]), link(bucket, ["buckets", bucket])] }),
    h("div.columns", null, parts(versioning, encryption, quota, objectLock)),
    parts(lifecycle, policy),
  ];
}
