// A bucket's versioning, encryption, Object Lock, quota, lifecycle rules and policy.

import { ApiError, admin, escapeXml, path, s3, send, xmlAll, xmlText } from "../api.js";
import { basisOf, change, writeOn } from "../changes.js";
import { sharesNotice } from "../consequences.js";
import { ask, button, confirm, fields, form, input, select, textarea } from "../dialog.js";
import { badge, card, go, h, heading, later, link, muted, notice } from "../dom.js";
import { bytes, plural } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { permissionsOn } from "../permissions.js";
import { recoveryWindow } from "./recovery-window.js";

const GIB = 2 ** 30;
const element = (name, content) => (content ? `<${name}>${content}</${name}>` : "");
const editor = (title, content, save, options) => button("Edit", () => form(title, content(), "Save", (data) => save(data).then(() => go()), options), { subject: title });

/** The values of an XML document, in a line. */
const inWords = (xml) => [...xml.matchAll(/<(\w+)>[^<]+<\/\1>/g)].map(([whole, name]) => `${name} ${xmlText(whole, name)}`).join(", ");

/** A configuration of S3. Its `xml` is empty if the bucket has none. `write(edit)` stores what `edit(xml)` returns. */
async function configuration(bucket, name) {
  const [url, documents] = [`${path`/${bucket}`}?${name}`, new WeakMap()];
  const read = async () => {
    const response = await send("GET", `/s3${url}`).catch((error) => (error.status === 404 && error.code !== "NoSuchBucket" ? null : Promise.reject(error)));
    const xml = await response?.text() ?? "";
    const state = { [name]: inWords(xml), revision: response?.headers.get("etag")?.replace(/^W\/|"/g, "") };
    documents.set(state, xml);
    return state;
  };
  const shown = await read();
  const write = (edit) => writeOn(basisOf(shown, read), (headers, now) => {
    const body = edit(documents.get(now)) || undefined;
    return s3(body ? "PUT" : "DELETE", url, { body, headers });
  });
  return { xml: documents.get(shown), write };
}

async function versioning(bucket, can) {
  const { xml, write } = await configuration(bucket, "versioning");
  const value = xmlText(xml, "Status");
  return card("Versioning", value ?? "Off", can("s3:PutBucketVersioning") && editor("Versioning",
    () => select("Status", "status", ["Enabled", "Suspended"], { value, hint: "Old versions take space until a lifecycle rule expires them." }),
    async (data) => {
      if (value === "Enabled" && data.get("status") === "Suspended") {
        await ask("Suspend versioning?", notice("warn", "Existing versions stay. An object that is written from now on is lost when it is overwritten or deleted, unless a recovery window keeps it."), "Suspend", { isDangerous: true });
      }
      await write(() => element("VersioningConfiguration", element("Status", data.get("status"))));
    }));
}

async function encryption(bucket, can) {
  const { xml, write } = await configuration(bucket, "encryption");
  const kinds = { "": "The store's default", AES256: "SSE-S3", "aws:kms": "SSE-KMS" };
  const [value = "", key] = ["SSEAlgorithm", "KMSMasterKeyID"].map((name) => xmlText(xml, name));
  const rule = (data) => element("SSEAlgorithm", data.get("kind")) + element("KMSMasterKeyID", data.get("kind") === "aws:kms" && escapeXml(data.get("key")));
  return card("Encryption", `${kinds[value]} ${key ?? ""}`, can("s3:PutEncryptionConfiguration") && editor("Encryption",
    () => [select("New objects get", "kind", Object.entries(kinds), { value }), input("KMS key", "key", { value: key, hint: "For SSE-KMS." })],
    (data) => write(() => element("ServerSideEncryptionConfiguration", element("Rule", element("ApplyServerSideEncryptionByDefault", rule(data)))))));
}

async function objectLock(bucket) {
  const { xml } = await configuration(bucket, "object-lock");
  const [mode, days, years] = ["Mode", "Days", "Years"].map((name) => xmlText(xml, name));
  return card("Object Lock", mode ? `${mode} for ${days ? plural(Number(days), "day") : plural(Number(years), "year")} by default` : xml ? "On, without a default retention" : "Off");
}

async function quota(bucket, can) {
  const url = path`/buckets/${bucket}/quota`;
  const now = await admin("GET", url);
  return card("Quota", now.bytes ? `${bytes(now.bytes)}${now.usedBytes == null ? "" : `, with ${bytes(now.usedBytes)} used`}` : "None", can("admin:SetBucketQuota") && editor("Quota",
    () => input("GiB", "size", { type: "number", min: 0, step: "any", value: now.bytes / GIB, hint: "0 is unlimited." }),
    (data) => change("PUT", url, { bytes: Math.ceil(data.get("size") * GIB) }, basisOf(now, url))));
}

/** Other rules are written back as they are, so what this page does not show is kept. */
async function lifecycle(bucket, can) {
  const { xml, write } = await configuration(bucket, "lifecycle");
  const mayEdit = can("s3:PutLifecycleConfiguration");
  const save = async (edit) => {
    await write((now) => element("LifecycleConfiguration", edit(xmlAll(now, "Rule")).map((rule) => element("Rule", rule)).join("")));
    go();
  };
  const days = (label, name) => input(label, name, { type: "number", min: 1, placeholder: "Never" });
  const add = () => form("Add lifecycle rule", [
    input("Name", "name", { required: true }), input("Prefix", "prefix", { placeholder: "The whole bucket" }),
    fields(days("Expire objects after days", "current"), days("Delete old versions after days", "old")),
  ], "Add", async (data) => {
    const effects = element("Expiration", element("Days", data.get("current"))) + element("NoncurrentVersionExpiration", element("NoncurrentDays", data.get("old")));
    if (!effects) throw new ApiError("the rule does nothing", { remedy: "enter a number of days" });
    const prefix = data.get("prefix");
    const loss = (name, text) => data.get(name) && notice("warn", text(plural(Number(data.get(name)), "day")));
    const where = prefix ? `whose keys begin with ${prefix}` : `in all of ${bucket}`;
    const spared = data.get("name").endsWith(":expire-delta-tables") ? "That includes the files of Delta tables that are not shared." : "The files of Delta tables and of the catalog's tables are spared.";
    await ask("Delete data?", [
      loss("current", (age) => `Objects ${where} are deleted ${age} after they were written, also those that are already that old. ${spared}`),
      loss("old", (age) => `Old versions of objects ${where} are deleted ${age} after they were replaced or deleted, also those that are already that old.`),
      await sharesNotice(bucket, { prefix }, "The files of a volume expire like any other object. A table keeps its current files, but not their old versions."),
    ], "Add and delete", { isDangerous: true });
    return save((rules) => [...rules, `${element("ID", escapeXml(data.get("name")))}<Status>Enabled</Status><Filter><Prefix>${escapeXml(data.get("prefix"))}</Prefix></Filter>${effects}`]);
  });
  const remove = (rule) => () => confirm("Remove the rule?", "It expires nothing more.", "Remove",
    () => save((rules) => rules.filter((other) => (xmlText(other, "ID") ?? other) !== (xmlText(rule, "ID") ?? rule))));
  const after = (name, rule) => xmlText(rule, name) && `After ${plural(Number(xmlText(rule, name)), "day")}`;
  return card("Lifecycle", grid("lifecycle rules", [
    { title: "Name", cell: (rule) => [xmlText(rule, "ID"), " ", xmlText(rule, "Status") !== "Enabled" && badge("disabled")] },
    { title: "Prefix", cell: (rule) => [xmlText(rule, "Prefix") || muted("Any"), " ", /<(Tag|ObjectSize|Newer|Abort|ExpiredObject)/.test(rule) && badge("has further settings")] },
    { title: "Objects expire", cell: (rule) => after("Days", rule) ?? xmlText(rule, "Date") ?? muted("–") },
    { title: "Old versions expire", cell: (rule) => after("NoncurrentDays", rule) ?? muted("–") },
    actionColumn((rule) => mayEdit && button("Remove", remove(rule), { style: "danger", subject: xmlText(rule, "ID") })),
  ], xmlAll(xml, "Rule"), { ifEmpty: "Nothing expires." }), mayEdit && button("Add rule", add));
}

async function policy(bucket, can) {
  const url = path`/buckets/${bucket}/policy`;
  const shown = await admin("GET", url);
  const value = shown.policy;
  return card("Bucket policy", value ? h("pre", null, value) : "None. Only the policies of users apply.", can("s3:PutBucketPolicy") && editor("Bucket policy",
    () => textarea("Document", "document", { value, rows: 16, hint: "Leave it empty to remove the policy." }),
    (data) => change("PUT", url, { policy: data.get("document").trim() }, basisOf(shown, url)), { isWide: true }));
}

/** The permissions that show each part. */
const READ_BY = new Map([[versioning, "s3:GetBucketVersioning"], [encryption, "s3:GetEncryptionConfiguration"], [quota, "admin:GetBucketQuota"],
  [objectLock, "s3:GetBucketObjectLockConfiguration"], [lifecycle, "s3:GetLifecycleConfiguration"], [policy, "s3:GetBucketPolicy"],
  [recoveryWindow, ["admin:RecoveryWindow", "admin:DataUsageInfo", "s3:ListBucketVersions"]]]);

export const maySeeRules = (can) => can(...[...READ_BY.values()].flat());

export async function rulesPage(bucket) {
  const can = await permissionsOn({ bucket });
  if (!maySeeRules(can)) throw new ApiError("you may not see the rules of this bucket", { remedy: "ask an administrator for a policy that allows it" });
  const parts = (...all) => all.map((part) => can(...[READ_BY.get(part)].flat()) && later(() => part(bucket, can)));
  return [
    heading("Rules", { crumbs: [link("Buckets", ["buckets"]), link(bucket, ["buckets", bucket])] }),
    h("div.columns", null, parts(versioning, encryption, quota, objectLock)),
    parts(recoveryWindow, lifecycle, policy),
  ];
}
