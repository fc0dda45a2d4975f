import { admin, listBuckets, listObjects, path, s3, unlessDenied } from "../api.js";
import { deltaTable, forgetInventory, listWarehouses, routeOf } from "../catalog.js";
import { isSame } from "../changes.js";
import { sharesNotice, undoText } from "../consequences.js";
import { button, confirm, form, input, show } from "../dialog.js";
import { badge, bullets, card, empty, errorNotice, fill, go, h, heading, link, linkButton, meter, muted, notice, route, row, toast } from "../dom.js";
import { bytes, count, plural, sum, time } from "../format.js";
import { actionColumn, grid } from "../grid.js";
import { may, permissionsOn } from "../permissions.js";
import { groupedNames } from "../summary.js";
import { existingObjects, upload } from "../upload.js";
import { listVersions } from "../versions.js";
import { maySeeRules, rulesPage } from "./bucket-rules.js";
import { objectPage } from "./object.js";
import { deleteFolder, deleteObject, purgeObject, restoreObject } from "./object-edits.js";
import { restoreObjectsButton } from "./table-restore.js";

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
  const remove = ({ name }) => async () => confirm(`Delete ${name}?`, "Only an empty bucket can be deleted. Its rules and its policy go with it.", "Delete", async () => {
    await s3("DELETE", path`/${name}`);
    go();
  }, await sharesNotice(name, { prefix: "" }, "They close, and do not follow a new bucket of this name."));
  const clear = ({ name }) => async () => deleteFolder(name, "", await permissionsOn({ bucket: name, prefix: "" }));
  const buttons = (bucket) => !isWarehouse.has(bucket.name) && [
    may("s3:DeleteObject") && button("Empty", clear(bucket), { style: "danger", subject: bucket.name }),
    may("s3:DeleteBucket") && button("Delete", remove(bucket), { style: "danger", subject: bucket.name }),
  ];
  const create = (style) => may("s3:CreateBucket") && button("Create bucket", createBucket, { style });
  const ifEmpty = buckets
    ? empty("No buckets yet", "A bucket holds objects, such as the files of Delta tables.", create())
    : empty("You may not list buckets", "You can still open one that your policies allow.", button("Open bucket", openBucket));
  return [
    heading("Buckets", { subtitle: "Browse, upload and download objects.", buttons: [restoreObjectsButton(), create("primary")] }),
    card(null, grid("buckets", [
      { title: "Name", value: ({ name }) => name, cell: ({ name }) => row(link(name, ["buckets", name]), isWarehouse.has(name) && badge("warehouse", "info")) },
      ...usageColumns(usage),
      { title: "Created", value: ({ created }) => created, cell: ({ created }) => time(created) },
      actionColumn(buttons),
    ], buckets ?? [], { ifEmpty })),
  ];
}

/** Closing the dialog cancels the upload. */
async function uploadFiles(bucket, prefix, files, replaced) {
  const [total, status, cancel] = [sum(files, (file) => file.size), h("div.stack.tight"), new AbortController()];
  const hint = h("small", null, "Closing this dialog cancels the upload.");
  const dialog = show(`Uploading ${plural(files.length, "file")}`, [status, hint]);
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
    hint.hidden = true;
    const existing = error.status === 412 && await existingObjects(bucket, prefix, files);
    // If the object is still as the user agreed to replace it, the server has another reason, which stays on screen.
    if (existing && !isSame(existing.get(error.key), replaced?.get(error.key))) {
      dialog.close();
      const reason = replaced ? "Somebody has written one of these objects since you were asked." : "The folder has objects with the same names.";
      const keys = [...existing.keys()];
      const commits = keys.some((key) => /(^|\/)_delta_log\/\d{20}\.json$/.test(key))
        && notice("bad", "This replaces commits of a Delta table. The changes that they recorded are lost, and later commits may no longer fit.");
      const details = await Promise.all([
        undoText(bucket).then((text) => h("p", null, text)),
        sharesNotice(bucket, { keys }, "Recipients get the new contents. A table whose files are replaced can lose rows or become unreadable."),
      ]).catch(errorNotice);
      confirm("Replace existing objects?", reason, "Replace", () => void uploadFiles(bucket, prefix, files, existing), [bullets(groupedNames(keys)), commits, details]);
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

/** As `listObjects`, with the keys whose current version is a delete marker. */
async function listWithDeleted(bucket, prefix, token) {
  const { folders, versions, next } = await listVersions(bucket, token ?? { prefix, delimiter: "/" });
  const objects = versions.filter(({ isLatest }) => isLatest).sort((a, b) => (a.key < b.key ? -1 : 1));
  return { folders: folders.map((key) => ({ key, isFolder: true })), objects, next };
}

async function folderPage(bucket, prefix, deleted) {
  const [can, canOnBucket] = await Promise.all([permissionsOn({ bucket, prefix }), permissionsOn({ bucket })]);
  const uploader = (text, options) => can("s3:PutObject") && uploadButton(text, bucket, prefix, options);
  const entries = [];
  const nameOf = ({ key }) => key.slice(prefix.length);
  const label = (entry) => nameOf(entry) || "(folder marker)";
  const action = (text, entry, run, style) => button(text, run, { style, subject: label(entry) });
  const buttons = (entry) => {
    if (entry.isFolder) return can("s3:DeleteObject", "s3:DeleteObjectVersion") && action("Delete", entry, () => deleteFolder(bucket, entry.key, can), "danger");
    if (entry.isMarker) {
      return can("s3:DeleteObjectVersion") && [action("Restore", entry, () => restoreObject(bucket, entry.key)), action("Delete versions", entry, () => purgeObject(bucket, entry.key), "danger")];
    }
    return ![".", ".."].includes(entry.key) && [
      can("s3:GetObject") && nameOf(entry) && h("a.button", { href: path`/download/${bucket}/${entry.key}`, download: nameOf(entry), "aria-label": `Download ${nameOf(entry)}` }, "Download"),
      can("s3:DeleteObject") && action("Delete", entry, () => deleteObject(bucket, entry, can), "danger"),
    ];
  };
  const address = (entry) => (entry.isFolder ? { prefix: entry.key, deleted } : { key: entry.key });
  const ifEmpty = h("div");
  const view = grid("objects", [
    { title: "Name", value: label, cell: (entry) => [link(label(entry), ["buckets", bucket], address(entry)), entry.isMarker && [" ", badge("deleted", "warn")]] },
    { title: "Size", isNumber: true, value: (entry) => entry.size, cell: (entry) => !entry.isFolder && !entry.isMarker && bytes(entry.size) },
    { title: "Modified", value: (entry) => entry.modified, cell: (entry) => time(entry.modified, "") },
    actionColumn(buttons),
  ], entries, { ifEmpty });
  const more = h("div");
  const load = async (token) => {
    const { folders, objects, next } = await (deleted ? listWithDeleted : listObjects)(bucket, prefix, token);
    entries.push(...folders, ...objects);
    view.setRows(entries);
    fill(more, next && row(`The first ${plural(entries.length, "name")} are loaded, and only those are searched.`, button("Load more", () => load(next)))).hidden = !next;
  };
  await load();
  const mayListVersions = can("s3:ListBucketVersions") || canOnBucket("s3:ListBucketVersions");
  const showDeleted = () => linkButton("Show deleted", ["buckets", bucket], { prefix, deleted: "on" });
  const hidden = !entries.length && !deleted && mayListVersions && await unlessDenied(listVersions(bucket, { prefix, "max-keys": 1 }), null);
  fill(ifEmpty, hidden?.versions?.length
    ? empty("Only deleted objects are here", "The bucket keeps their versions. You can restore them, or delete them for good.", showDeleted())
    : empty("Nothing here yet", "Upload files, or the folder of a Delta table to share it.", uploader("Upload files", {})));

  const levels = prefix.split("/").slice(0, -1);
  const names = [bucket, ...levels];
  const crumbs = names.slice(0, -1).map((name, n) => link(name || "(empty)", ["buckets", bucket], { prefix: levels.slice(0, n).map((level) => `${level}/`).join(""), deleted }));
  const jump = () => form("Go to folder", input("Path", "path", { value: prefix, hint: "A folder exists once a file is uploaded to it." }), "Open",
    (data) => go(route(["buckets", bucket], { prefix: data.get("path").replace(/^\/+/, "").replace(/([^/])$/, "$1/") })));
  return [
    heading(names.at(-1) || "(empty)", {
      crumbs: [link("Buckets", ["buckets"]), crumbs],
      buttons: [
        maySeeRules(canOnBucket) && linkButton("Rules", ["buckets", bucket, "rules"]),
        deleted ? linkButton("Hide deleted", ["buckets", bucket], { prefix }) : mayListVersions && showDeleted(),
        restoreObjectsButton(prefix ? `${bucket}/${prefix}` : bucket),
        button("Go to folder", jump),
        uploader("Upload folder", { isFolder: true }),
        uploader("Upload files", { style: "primary" }),
      ],
    }),
    !deleted && entries.some(({ key }) => key === `${prefix}_delta_log/`)
      && notice("", "This folder is a Delta table. ", h("a", { href: routeOf(deltaTable(bucket, levels.join("/"))) }, "Open the table")),
    card(null, [view, more]),
  ];
}

export function bucketsPage([bucket, part], { prefix = "", key, deleted }) {
  if (!bucket) return bucketList();
  if (part === "rules") return rulesPage(bucket);
  return key ? objectPage(bucket, key) : folderPage(bucket, prefix, deleted);
}
