// Requests to the admin API, the catalog and S3, through the console's port.

export const session = {};

export class ApiError extends Error {
  constructor(message, { code, remedy, status } = {}) {
    super(message);
    Object.assign(this, { code, remedy, status });
  }
}

/** A template for paths that encodes each value as one segment. */
export function path(literals, ...values) {
  return values.reduce((text, value, n) => {
    // The browser would resolve these, and request another path.
    if (["", ".", ".."].includes(value)) throw new ApiError(`the console can't use the name "${value}"`, { remedy: "use the command line" });
    return text + encodeURIComponent(value) + literals[n + 1];
  }, literals[0]);
}

export const query = (parameters) =>
  Object.entries(parameters).filter(([, value]) => value != null).map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join("&");

const unescapeXml = (text) => text.replace(/&(#x?)?(\w+);/g, (whole, numeric, name) =>
  (numeric ? String.fromCodePoint(parseInt(name, numeric === "#" ? 10 : 16)) : { lt: "<", gt: ">", amp: "&", quot: '"', apos: "'" }[name] ?? whole));

/** The contents of the elements with a name. The content security policy forbids the browser's own parser. */
export const xmlAll = (xml, name) => [...xml.matchAll(new RegExp(`<${name}>(.*?)</${name}>`, "gs"))].map((match) => match[1]);
export const xmlText = (xml, name) => xmlAll(xml, name).map(unescapeXml)[0];

export function errorOf(status, text) {
  let error;
  try {
    ({ error } = JSON.parse(text));
  } catch {
    error = { code: xmlText(text, "Code"), message: xmlText(text, "Message") };
  }
  const code = error?.type ?? error?.code;
  if (code === "CrossOrigin" || (code === "NotSignedIn" && session.user)) dispatchEvent(new Event("session-ended"));
  const remedy = error?.remedy || (status === 403 ? "ask an administrator for a policy that allows it" : "");
  return new ApiError(error?.message || code || `the server responded with status ${status}`, { code, remedy, status });
}

export function unreachable(method) {
  const remedy = method === "GET" ? "check that the node is running, and try again" : "reload the page to see whether it took effect";
  return new ApiError("the server did not respond", { remedy });
}

export async function send(method, url, { body, headers } = {}) {
  const options = { method, body, headers: { "x-csrf-token": session.csrfToken ?? "", ...headers } };
  const response = await fetch(`/api${url}`, options).catch(() => Promise.reject(unreachable(method)));
  if (!response.ok) throw errorOf(response.status, await response.text());
  return response;
}

/** Integers that a double can't hold, such as snapshot IDs, become strings. */
const parse = (text) => JSON.parse(text, (_, value, context) =>
  (Number.isInteger(value) && !Number.isSafeInteger(value) ? context?.source ?? `about ${value}` : value));

export async function json(method, url, body, headers) {
  const options = body === undefined ? { headers } : { body: JSON.stringify(body), headers: { "content-type": "application/json", ...headers } };
  const text = await (await send(method, url, options)).text();
  return text ? parse(text) : null;
}

export const admin = (method, url, body, headers) => json(method, `/admin${url}`, body, headers);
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
export async function listObjects(bucket, prefix, token) {
  const parameters = { "list-type": 2, "encoding-type": "url", delimiter: "/", prefix, "continuation-token": token };
  const xml = await s3("GET", `${path`/${bucket}`}?${query(parameters)}`);
  const decoded = (element, name) => decodeURIComponent(xmlText(element, name).replaceAll("+", " "));
  return {
    folders: xmlAll(xml, "CommonPrefixes").map((folder) => ({ key: decoded(folder, "Prefix"), isFolder: true })),
    objects: xmlAll(xml, "Contents").map((object) =>
      ({ key: decoded(object, "Key"), size: Number(xmlText(object, "Size")), modified: xmlText(object, "LastModified") })),
    next: xmlText(xml, "NextContinuationToken"),
  };
}

/** Runs `work` for all items, a few at a time, until one fails. */
export async function inParallel(items, work, width = 4) {
  let next = 0;
  const worker = async () => {
    while (next < items.length) {
      const n = next++;
      await work(items[n], n).catch((error) => {
        next = Infinity;
        throw error;
      });
    }
  };
  const failed = (await Promise.allSettled(Array.from({ length: width }, worker))).find((result) => result.reason);
  if (failed) throw failed.reason;
}
