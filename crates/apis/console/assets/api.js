// Requests to the admin API, the catalog and S3, through the console's port.

import { ask } from "./dialog.js";
import { notice } from "./dom.js";
import { inClicks, remedyOf } from "./remedies.js";
import { ApiError, path, query } from "./requests.js";

export { ApiError, inParallel, path, query } from "./requests.js";
export const session = {};

const unescapeXml = (text) => text.replace(/&(#x?)?(\w+);/g, (whole, numeric, name) =>
  (numeric ? String.fromCodePoint(parseInt(name, numeric === "#" ? 10 : 16)) : { lt: "<", gt: ">", amp: "&", quot: '"', apos: "'" }[name] ?? whole));

/** The contents of the elements with a name. The content security policy forbids the browser's own parser. */
export const xmlAll = (xml, name) => [...xml.matchAll(new RegExp(`<${name}>(.*?)</${name}>`, "gs"))].map((match) => match[1]);
export const xmlText = (xml, name) => xmlAll(xml, name).map(unescapeXml)[0];

/** The header in which S3 and the catalog send diagnostics. */
export const DIAGNOSTICS = "lakeport-diagnostics";

export function errorOf(status, text, header) {
  let error;
  try {
    ({ error } = JSON.parse(text));
  } catch {
    error = { code: xmlText(text, "Code"), message: xmlText(text, "Message") };
  }
  const code = error?.type ?? error?.code;
  if (code === "CrossOrigin" || (code === "NotSignedIn" && session.user)) dispatchEvent(new Event("session-ended"));
  const diagnostics = error?.diagnostics ?? JSON.parse(header ?? "[]");
  const remedy = remedyOf({ code, remedy: error?.remedy, diagnostics }, { isRoot: session.user === "root" }) ?? "";
  return new ApiError(inClicks(error?.message, diagnostics) || code || `the server responded with status ${status}`, { code, remedy, status, changes: error?.changes, diagnostics });
}

export function unreachable(method) {
  const remedy = method === "GET" ? "check that the node is running, and try again" : "reload the page to see whether it took effect";
  return new ApiError("the server did not respond", { remedy });
}

export async function send(method, url, { body, headers } = {}) {
  const options = { method, body, headers: { "x-csrf-token": session.csrfToken ?? "", ...headers } };
  const response = await fetch(`/api${url}`, options).catch(() => Promise.reject(unreachable(method)));
  if (!response.ok) throw errorOf(response.status, await response.text(), response.headers.get(DIAGNOSTICS));
  return response;
}

export const escapeXml = (text) => text.replace(/[<>&\r]/g, (character) => `&#${character.charCodeAt(0)};`);

/** Integers that a double can't hold, such as snapshot IDs, become strings. */
const parse = (text) => JSON.parse(text, (_, value, context) =>
  (Number.isInteger(value) && !Number.isSafeInteger(value) ? context?.source ?? `about ${value}` : value));

export async function json(method, url, body, headers) {
  const options = body === undefined ? { headers } : { body: JSON.stringify(body), headers: { "content-type": "application/json", ...headers } };
  const text = await (await send(method, url, options)).text();
  return text ? parse(text) : null;
}

/** The headers of an admin request that the user has confirmed in the page's own dialog. */
export const CONFIRMED = Object.freeze({ "lakeport-confirm": "true" });

export const askToConfirm = (consequences) => ask("Go ahead?", consequences.map((text) => notice("warn", text)), "Go ahead", { isDangerous: true });

/** Sends an admin request, and again if the server requires a confirmation and the user gives it. */
export async function admin(method, url, body, headers) {
  try {
    return await json(method, `/admin${url}`, body, headers);
  } catch (error) {
    if (error.code !== "ConfirmationRequired") throw error;
    await askToConfirm([error.message]);
    return json(method, `/admin${url}`, body, { ...headers, ...CONFIRMED });
  }
}

export const catalog = (method, url, body) => json(method, `/catalog${url}`, body);
export const s3 = async (method, url, options) => (await send(method, `/s3${url}`, options)).text();

/** For the parts of a page that not everyone may see. */
export const unlessDenied = (promise, fallback) => promise.catch((error) => (error.status === 403 ? fallback : Promise.reject(error)));

export async function listBuckets() {
  const buckets = [];
  let token;
  do {
    const xml = await s3("GET", `/?${query({ "continuation-token": token })}`);
    buckets.push(...xmlAll(xml, "Bucket").map((bucket) => ({ name: xmlText(bucket, "Name"), created: xmlText(bucket, "CreationDate") })));
    token = xmlText(xml, "ContinuationToken");
  } while (token);
  return buckets;
}

/** One page of the folders and objects below a prefix. */
export async function listObjects(bucket, prefix, token, { isRecursive = false } = {}) {
  const parameters = { "list-type": 2, "encoding-type": "url", delimiter: isRecursive ? null : "/", prefix, "continuation-token": token };
  const xml = await s3("GET", `${path`/${bucket}`}?${query(parameters)}`);
  const decoded = (element, name) => decodeURIComponent(xmlText(element, name).replaceAll("+", " "));
  return {
    folders: xmlAll(xml, "CommonPrefixes").map((folder) => ({ key: decoded(folder, "Prefix"), isFolder: true })),
    objects: xmlAll(xml, "Contents").map((object) =>
      ({ key: decoded(object, "Key"), size: Number(xmlText(object, "Size")), modified: xmlText(object, "LastModified"), etag: xmlText(object, "ETag") })),
    next: xmlText(xml, "NextContinuationToken"),
  };
}
