// What a delete or a replacement means: which shares read the data, and for how long it can be brought back.

import { admin, path, s3, unlessDenied, xmlText } from "./api.js";
import { bullets, h, notice } from "./dom.js";
import { bytes, plural } from "./format.js";
import { groupedNames } from "./summary.js";

/** Keys in one request for their shares, so that its body stays small. */
const KEYS_PER_REQUEST = 200;

/** @typedef {{ share: string, schema: string, name: string, isVolume: boolean }} SharedUse */
/** @typedef {{ seconds: number, ownSeconds: number, completeFrom?: string, gaveWayAt?: string, heldBytes: number, heldVersions: number }} RecoveryWindow */

/**
 * A period in its largest whole unit, such as "36 hours".
 * @param {number} seconds
 */
export function period(seconds) {
  const [unit, length] = Object.entries({ day: 86_400, hour: 3600, minute: 60 }).find(([, one]) => seconds % one === 0) ?? ["second", 1];
  return plural(seconds / length, unit);
}

/**
 * Names the shares whose tables or volumes have files among some objects. It is null if there are none.
 * @param {string} bucket
 * @param {{ keys?: string[], prefix?: string }} objects
 * @param {string} [effect]
 */
export async function sharesNotice(bucket, { keys = [], prefix }, effect = "Recipients may no longer be able to read them.") {
  const labels = new Set();
  for (let n = 0; n === 0 || n < keys.length; n += KEYS_PER_REQUEST) {
    /** @type {{ uses: SharedUse[] } | null} */
    const found = await unlessDenied(admin("POST", path`/buckets/${bucket}/shared-uses`, { keys: keys.slice(n, n + KEYS_PER_REQUEST), prefix }), null);
    if (!found) return h("p.muted", null, "You may not list shares, so you can't see whether recipients read this data.");
    for (const use of found.uses) labels.add(`${use.share}: ${use.isVolume ? "volume" : "table"} ${use.schema}.${use.name}`);
  }
  return labels.size > 0 ? notice("warn", h("strong", null, "These shares have files there:"), bullets(groupedNames([...labels])), effect) : null;
}

/**
 * Says that a change releases the deleted files that a share retains. It is null if it retains none.
 * @param {string} share
 * @param {string} whose The part of those files that the change releases.
 */
export async function retentionNotice(share, whose) {
  const retention = await admin("GET", path`/shares/${share}/retention`).catch(() => null);
  // No failure may keep the user from revoking access.
  if (!retention) return h("p.muted", null, `The share may retain deleted files for its published versions and streams. ${whose} are released for good.`);
  const size = retention.publishedBytes + retention.streamBytes;
  return size > 0 ? notice("warn", `The share ${share} retains ${bytes(size)} of deleted files for its published versions and streams. ${whose} are released for good.`) : null;
}

/**
 * A bucket's recovery window, or null if the user may not see it.
 * @param {string} bucket
 * @returns {Promise<RecoveryWindow | null>}
 */
export const recoveryWindowOf = (bucket) => unlessDenied(admin("GET", path`/buckets/${bucket}/recovery-window`), null);

/**
 * Says whether data that is removed from a bucket now can be restored.
 * @param {string} bucket
 */
export async function recoveryText(bucket) {
  const recovery = await recoveryWindowOf(bucket);
  if (!recovery) return "This can't be undone, unless the bucket has a recovery window.";
  return recovery.seconds > 0
    ? `For ${period(recovery.seconds)}, Restore objects can undo this from the bucket's recovery window.`
    : "The bucket has no recovery window, so this can't be undone.";
}

/**
 * The same for a delete or an overwrite of current objects, which versioning can undo too.
 * @param {string} bucket
 */
export async function undoText(bucket) {
  const isVersioned = xmlText(await unlessDenied(s3("GET", `${path`/${bucket}`}?versioning`), ""), "Status") === "Enabled";
  return isVersioned ? "The bucket has versioning, so it keeps the present data as an old version." : recoveryText(bucket);
}
