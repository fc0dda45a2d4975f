import { admin, listBuckets, listObjects, path, s3, send, unlessDenied } from "../api.js";
import { deltaTable, forgetInventory, listWarehouses, routeOf } from "../catalog.js";
import { basisOf, writeOn } from "../changes.js";
import { button, confirm, form, input, show } from "../dialog.js";
import { badge, card, empty, errorNotice, fill, go, h, heading, link, linkButton, meter, muted, notice, route, row, toast } from "../dom.js";
import { bytes, count, plural, sum, time } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { may, mayOpen, permissionsOn } from "../permissions.js";
import { existingObjects, upload } from "../upload.js";
import { maySeeRules, rulesPage } from "./bucket-rules.js";
import { objectPage } from "./object.js";

/** A sentence that names the shares of the Delta tables in a bucket, or of the one that has a key. It is empty if there are none. */
async function sharesWarning(bucket, key) {
  const { shares } = mayOpen("shares") ? await unlessDenied(admin("GET", "/shares"), { shares: [] }) : { shares: [] };
  const isAffected = (table) => table.bucket === bucket && (!key || !table.location || key.startsWith(`${table.location}/`));
  const names = shares.filter((share) => share.schemas?.some((schema) => schema.tables?.some(isAffected))).map((share) => share.name);
  return names.length ? ` Recipients of these shares read tables there: ${names.join(", ")}.` : "";
}

function createBucket() {
  const name = input("Name", "name", { required: true, hint: "3 to 63 lower-case letters, digits, dots and hyphens." });
  form("Create bucket", name, "Create", async (data) => {
    await s3("PUT", path`/${data.get("name")}`);
    go(route(["buckets", data.get("name")]));
  });
}

const openBucket = () => form("Open bucket", input("Name", "name", { required: true }), "Open", (data) => go(route(["buckets", data.get("name")])));

/** By bucket name. Buckets can still be browsed if it is denied or unavailable. */
async function listUsage() {
  const usage = new Map();
  let cursor;
  do {
    const page = await admin("POST", "/bucket-usage", { cursor }).catch(() => ({ buckets: [] }));
    for (const one of page.buckets) usage.set(one.bucket, one);
    cursor = page.next;
  } while (cursor);
  return usage;
}

function usageColumns(usage) {
  const columns = [["Size", "bytes", bytes], ["Objects", "objects", count], ["Versions", "versions", count]];
  return columns.map(([title, field, format]) => {
    const value = ({ name }) => (usage.get(name)?.complete ? usage.get(name)[field] : undefined);
    const cell = (bucket) => (value(bucket) === undefined ? muted(usage.has(bucket.name) ? "Counting" : "–") : format(value(bucket)));
    return { title, isNumber: true, value, cell };
  });
}

async function bucketList() {
  const [buckets, warehouses, usage] = await Promise.all([unlessDenied(listBuckets(), null), listWarehouses(), listUsage()]);
  const isWarehouse = new Set(warehouses.map(({ name }) => name));
  const remove = ({ name }) => async () => confirm(`Delete ${name}?`, `Only an empty bucket can be deleted.${await sharesWarning(name)}`, "Delete", async () => {
    await s3("DELETE", path`/${name}`);
    go();
  });
  const create = (style) => may("s3:CreateBucket") && button("Create bucket", createBucket, { style });
  const ifEmpty = buckets
    ? empty("No buckets yet", "A bucket holds objects, such as the files of Delta tables.", create())
    : empty("You may not list buckets", "You can still open one that your policies allow.", button("Open bucket", openBucket));
  return [
    heading("Buckets", { subtitle: "Browse, upload and download objects.", buttons: create("primary") }),
    card(null, grid("buckets", [
      { title: "Name", value: ({ name }) => name, cell: ({ name }) => row(link(name, ["buckets", name]), isWarehouse.has(name) && badge("warehouse", "info")) },
      ...usageColumns(usage),
      { title: "Created", value: ({ created }) => created, cell: ({ created }) => time(created) },
      actionColumn((bucket) => may("s3:DeleteBucket") && !isWarehouse.has(bucket.name) && button("Delete", remove(bucket), { style: "danger", subject: bucket.name })),
    ], buckets ?? [], { ifEmpty })),
  ];
}

/** Closing the dialog cancels the upload. */
async function uploadFiles(bucket, prefix, files, replaced) {
  const [total, status, cancel] = [sum(files, (file) => file.size), h("div.stack.tight"), new AbortController()];
  const dialog = show(`Uploading ${plural(files.length, "file")}`, [status, h("small", null, "Closing this dialog cancels the upload.")]);
  dialog.addEventListener("close", () => cancel.abort());
  let sent = 0;
  const progress = (more) => fill(status, meter("Upload", (sent += more) / total), `${bytes(sent)} of ${bytes(total)}`);
  progress(0);
  try {
    await upload(bucket, prefix, files, { progress, signal: cancel.signal, replaced });
    dialog.close();
    toast(`Uploaded ${plural(files.length, "file")}.`);
  } catch (error) {
    if (cancel.signal.aborted) toast("Upload cancelled. Files that were complete are kept.");
    fill(status, errorNotice(error));
    if (error.status === 412) {
      dialog.close();
      const existing = await existingObjects(bucket, prefix, files);
      const reason = replaced ? "Somebody has written one of these objects since you were asked." : "The folder has objects with the same names.";
      confirm("Replace existing objects?", reason, "Replace", () => void uploadFiles(bucket, prefix, files, existing));
    }
  }
  forgetInventory();
  go();
}

function uploadButton(text, bucket, prefix, { isFolder, style }) {
  const onchange = () => {
    const files = [...picker.files];
    picker.value = "";
    if (files.length) uploadFiles(bucket, prefix, files);
  };
  const picker = h("input", { type: "file", hidden: true, multiple: true, webkitdirectory: isFolder, onchange });
  return [picker, button(text, () => picker.click(), { style })];
}

async function folderPage(bucket, prefix) {
  const [can, canOnBucket] = await Promise.all([permissionsOn({ bucket, prefix }), permissionsOn({ bucket })]);
  const uploader = (text, options) => can("s3:PutObject") && uploadButton(text, bucket, prefix, options);
  const entries = [];
  const nameOf = ({ key }) => key.slice(prefix.length);
  const remove = ({ key, size, etag }) => async () => confirm("Delete object?", `${key} is deleted from ${bucket}.${await sharesWarning(bucket, key)}`, "Delete", async () => {
    const url = path`/${bucket}/${key}`;
    const state = (length, tag) => ({ size: bytes(Number(length)), ETag: tag, revision: tag.replaceAll('"', "") });
    const reread = () => send("HEAD", `/s3${url}`).then(({ headers }) => state(headers.get("content-length"), headers.get("etag")));
    await writeOn(can("s3:GetObject") ? basisOf(state(size, etag), reread) : undefined, (headers) => s3("DELETE", url, { headers }));
    go();
  });
  const buttons = (entry) => !entry.isFolder && ![".", ".."].includes(entry.key) && [
    can("s3:GetObject") && h("a.button", { href: path`/download/${bucket}/${entry.key}`, download: nameOf(entry), "aria-label": `Download ${nameOf(entry)}` }, "Download"),
    can("s3:DeleteObject") && button("Delete", remove(entry), { style: "danger", subject: nameOf(entry) }),
  ];
  const view = grid("objects", [
    { title: "Name", value: nameOf, cell: (entry) => link(nameOf(entry), ["buckets", bucket], { [entry.isFolder ? "prefix" : "key"]: entry.key }) },
    { title: "Size", isNumber: true, value: (entry) => entry.size, cell: (entry) => !entry.isFolder && bytes(entry.size) },
    { title: "Modified", value: (entry) => entry.modified, cell: (entry) => time(entry.modified, "") },
    actionColumn(buttons),
  ], entries, { ifEmpty: empty("Nothing here yet", "Upload files, or the folder of a Delta table to share it.", uploader("Upload files", {})) });
  const more = h("div");
  const load = async (token) => {
    const { folders, objects, next } = await listObjects(bucket, prefix, token);
    entries.push(...folders, ...objects.filter(({ key }) => key !== prefix));
    view.setRows(entries);
    fill(more, next && row(`The first ${plural(entries.length, "name")} are loaded, and only those are searched.`, button("Load more", () => load(next)))).hidden = !next;
  };
  await load();

  const levels = prefix.split("/").slice(0, -1);
  const names = [bucket, ...levels];
  const crumbs = names.slice(0, -1).map((name, n) => link(name || "(empty)", ["buckets", bucket], { prefix: levels.slice(0, n).map((level) => `${level}/`).join("") }));
  const jump = () => form("Go to folder", input("Path", "path", { value: prefix, hint: "A folder exists once a file is uploaded to it." }), "Open",
    (data) => go(route(["buckets", bucket], { prefix: data.get("path").replace(/^\/+/, "").replace(/([^/])$/, "$1/") })));
  return [
    heading(names.at(-1) || "(empty)", {
      crumbs: [link("Buckets", ["buckets"]), crumbs],
      buttons: [
        maySeeRules(canOnBucket) && linkButton("Rules", ["buckets", bucket, "rules"]),
        button("Go to folder", jump),
        uploader("Upload folder", { isFolder: true }),
        uploader("Upload files", { style: "primary" }),
      ],
    }),
    entries.some(({ key }) => key === `${prefix}_delta_log/`)
      && notice("", "This folder is a Delta table. ", h("a", { href: routeOf(deltaTable(bucket, levels.join("/"))) }, "Open the table")),
    card(null, [view, more]),
  ];
}

export function bucketsPage([bucket, part], { prefix = "", key }) {
  if (!bucket) return bucketList();
  if (part === "rules") return rulesPage(bucket);
  return key ? objectPage(bucket, key) : folderPage(bucket, prefix);
}
