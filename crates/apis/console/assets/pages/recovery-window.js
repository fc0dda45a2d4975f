// The card that shows and sets a bucket's recovery window.

import { admin, path } from "../api.js";
import { period, recoveryWindowOf } from "../consequences.js";
import { button, fields, form, input, select } from "../dialog.js";
import { card, facts, go, h, muted, notice } from "../dom.js";
import { bytes, plural, time } from "../format.js";

const UNITS = { days: 86_400, hours: 3600, minutes: 60, seconds: 1 };

/** @typedef {import("../consequences.js").RecoveryWindow} RecoveryWindow */

/** @type {(recovery: RecoveryWindow) => string} */
const held = ({ heldBytes, heldVersions }) => `${plural(heldVersions, "version")} (${bytes(heldBytes)})`;

/** @type {(bucket: string, shown: RecoveryWindow) => void} */
function edit(bucket, shown) {
  const [unit, length] = Object.entries(UNITS).find(([, one]) => shown.ownSeconds % one === 0) ?? ["seconds", 1];
  form("Recovery window", [
    h("p", null, "Deleted and overwritten objects, and dropped tables, can be restored for this long. A longer window does not bring back what has expired."),
    fields(
      input("Length", "length", { type: "number", min: 0, required: true, value: shown.ownSeconds / length, hint: "Up to 365 days. 0 turns it off." }),
      select("Unit", "unit", Object.entries(UNITS).map(([name, seconds]) => [String(seconds), name]), { value: String(UNITS[/** @type {keyof typeof UNITS} */ (unit)]) })),
  ], "Save", async (/** @type {FormData} */ data) => {
    const seconds = Number(data.get("length")) * Number(data.get("unit"));
    await admin("PUT", path`/buckets/${bucket}/recovery-window`, { seconds });
    go();
  });
}

/** @type {(bucket: string, can: (...actions: string[]) => boolean) => Promise<HTMLElement>} */
export async function recoveryWindow(bucket, can) {
  const recovery = await recoveryWindowOf(bucket);
  if (!recovery) return card("Recovery window", muted("You may not see it."));
  const content = recovery.seconds === 0 ? "Off. What is deleted or overwritten can't be restored." : [
    recovery.gaveWayAt && notice("warn", "It was shortened for lack of space at ", time(recovery.gaveWayAt), "."),
    facts([["Length", period(recovery.seconds)], ["Can restore from", time(recovery.completeFrom)], ["Holds", held(recovery)]]),
  ];
  const options = { style: "", subject: "Recovery window" };
  return card("Recovery window", content, can("admin:RecoveryWindow") && button("Edit", () => edit(bucket, recovery), options));
}
