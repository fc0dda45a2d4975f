// The requests of the portal. The credential is kept only in memory: objects are served from the same origin.

import { ApiError, inParallel, path, query } from "./requests.js";

const BASE = new URL("..", import.meta.url).href;
let credential;

async function request(url, options, triesLeft = 5) {
  const lost = () => Promise.reject(new ApiError("the server did not respond", { remedy: "check your connection, and try again" }));
  const response = await fetch(BASE + url, { cache: "no-store", credentials: "omit", ...options }).catch(lost);
  if (response.status === 429 && triesLeft) {
    await new Promise((resolve) => setTimeout(resolve, 1000));
    return request(url, options, triesLeft - 1);
  }
  if (response.ok) return (options.isFile ? response.blob() : response.json()).catch(lost);
  const body = await response.json().catch(() => ({}));
  // The server says why it refuses a JWT, which only the recipient's own identity provider can correct.
  if (response.status === 401 && !credential?.bearerToken?.includes(".")) throw new ApiError("this profile is not valid, or has expired", { remedy: "ask the provider for a new one" });
  throw new ApiError(body.message ?? body.error?.message ?? body.error_description ?? `the server responded with status ${response.status}`, body.error);
}

async function token() {
  const { bearerToken, clientId, clientSecret, renewAt = 0 } = credential;
  if (!bearerToken && Date.now() > renewAt) {
    const headers = { authorization: `Basic ${btoa(`${clientId}:${clientSecret}`)}` };
    const issued = await request("v1/oauth/token", { method: "POST", headers, body: new URLSearchParams({ grant_type: "client_credentials" }) });
    Object.assign(credential, { accessToken: issued.access_token, renewAt: Date.now() + issued.expires_in * 500 });
  }
  return bearerToken || credential.accessToken;
}

export const call = async (url, body) =>
  request(url, { headers: { authorization: `Bearer ${await token()}` }, ...(body && { method: "POST", body: JSON.stringify(body) }) });

/** Whether this tab has asked for the link's profile, and has not got it. */
export const isActivating = () => Boolean(history.state?.activationKey);

/** The key lets only this tab repeat the request. It survives a reload, and is dropped with the link once the profile is saved. */
export function activate() {
  const random = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");
  if (!isActivating()) history.replaceState({ activationKey: random() }, "");
  return request(`activate${location.search}`, { method: "POST", headers: { "idempotency-key": history.state.activationKey } }, 0);
}

export function useProfile(profile) {
  credential = { ...profile };
}

/** The secret of another provider must not be sent here. */
export async function readProfile(file) {
  const profile = await file.slice(0, 1 << 16).text().then(JSON.parse).catch(() => null);
  if (typeof profile?.endpoint !== "string" || !URL.canParse(profile.endpoint) || !(profile.bearerToken || profile.clientSecret)) {
    throw new ApiError(`${file.name} is not a Delta Sharing profile`, { remedy: "choose the .share file that you got from the provider" });
  }
  const isHere = (url) => URL.canParse(url) && new URL(url).href.startsWith(BASE);
  if (!isHere(profile.endpoint)) {
    throw new ApiError(`this profile is for ${profile.endpoint}`, { remedy: "open the portal at that address, with /portal in place of /v1" });
  }
  if (!profile.bearerToken && !isHere(profile.tokenEndpoint)) {
    throw new ApiError("this profile uses your own identity provider", { code: "OwnProvider", remedy: "paste an access token of it under Token" });
  }
  return profile;
}

async function list(url) {
  const items = [];
  let pageToken;
  do {
    const page = await call(`${url}?${query({ pageToken })}`);
    items.push(...(page.items ?? []));
    pageToken = page.nextPageToken;
  } while (pageToken);
  return items;
}

/** The provider's notice, and the tables that are not open. A failure is shown in their place, and hides no table. */
export const shareStatus = (share) => call(path`v1/shares/${share}/status`).catch((error) => ({ error, tables: [] }));

export async function listShares() {
  const shares = await list("v1/shares");
  await inParallel(shares, async (share) => {
    share.tables = await list(path`v1/shares/${share.name}/all-tables`);
    share.status = await shareStatus(share.name);
  }, 2);
  return shares.sort((a, b) => a.name.localeCompare(b.name));
}

const urlOf = ({ share, schema, name }, part) => path`v1/shares/${share}/schemas/${schema}/tables/${name}/${part}`;

export const ofTable = async (table, part) => call(urlOf(table, part));

export const download = async (table, format) =>
  request(`${urlOf(table, "download")}?${query({ format })}`, { headers: { authorization: `Bearer ${await token()}` }, isFile: true });
