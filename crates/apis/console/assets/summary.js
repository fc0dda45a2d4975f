// Shortens the long lists of a confirmation. Nothing is left out: a group unfolds to its members.

import { bullets, h } from "./dom.js";

/** More members than this are folded. */
const UNFOLDED_MAX = 3;

/** @type {(title: string, members: string[]) => HTMLElement} */
const folded = (title, members) => h("details", null, h("summary", null, title), bullets(members));

/** @type {(members: string[]) => string} */
const examples = (members) => `${members.slice(0, UNFOLDED_MAX).join(", ")} and ${members.length - UNFOLDED_MAX} more`;

/**
 * Merges lines of the form "SUBJECT: EFFECT" if many have the same effect, which then comes first.
 * @param {string[]} lines
 * @returns {(string | HTMLElement)[]}
 */
export function groupedEffects(lines) {
  const byEffect = Map.groupBy(lines, (line) => line.replace(/^.*?: /s, ""));
  return [...byEffect].flatMap(/** @returns {(string | HTMLElement)[]} */ ([effect, equal]) => {
    const subjects = equal.map((line) => line.split(": ")[0]);
    return equal.length > UNFOLDED_MAX ? [folded(`${effect}: ${examples(subjects)}`, subjects)] : equal;
  });
}

/** @type {(names: string[]) => (string | HTMLElement)[]} */
export const groupedNames = (names) => (names.length > UNFOLDED_MAX ? [folded(examples(names), names)] : names);
