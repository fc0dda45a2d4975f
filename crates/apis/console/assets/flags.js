// Words the command line's flags in the server's messages as the fields and buttons that do the same.

/** @type {Record<string, string>} */
const FIELDS = {
  "absent-columns": "May be absent",
  "allowed-location": "Allowed locations",
  "by-name": "Follow its name",
  columns: "Share only some columns or rows",
  "directory-access": "Directory access",
  "exclude-columns": "Excluded",
  exempt: "Exempt from the share's rule",
  history: "History",
  "partition-filter": "Partition filter",
  region: "Region",
  rewrite: "Rewrite files",
  "row-filter": "Row filter",
  "self-contained": "Self-contained files",
  "start-version": "Start version",
};

/** @type {Record<string, string>} */
const REWRITE_CHOICES = { auto: "“Where needed”", on: "“To plain Parquet”", never: "“Never”" };

/** @type {(path: string) => string} */
const dotted = (path) => path.replace("/", ".");

/** @type {Record<string, (value: string) => string>} */
const BUTTONS = {
  add: () => "Share on its page under Tables",
  "approve-view": (view) => `Approve beside ${dotted(view).replace(/@\d+$/, "")}`,
  reattach: (path) => `Reattach beside ${dotted(path)}`,
  remove: (path) => `${path.endsWith("/*") ? "Stop sharing" : "Remove"} beside ${dotted(path)}`,
};

/** A word as the shell reads it. */
const WORD = String.raw`(?:'[^']*'|"[^"]*"|\\.|[^\s'"\\])+`;
const FLAG = new RegExp(`--([a-z-]+)(?: (?!--)(${WORD}))?`, "g");

/** Code, or a flag outside code with its placeholder, and the words around it that only a command needs. */
const PASSAGE = /(\b(?:[Pp]ass|or) )?(?:`([^`]*)`|(?<=\s)(--[a-z-]+(?: (?:s3:\/\/)?[A-Z]+\/[A-Z]+)?))( to `lakeport share update`)?/g;

/** @type {(word: string) => string} */
const unquoted = (word) => word.replace(/'([^']*)'|"([^"]*)"|\\(.)/g, "$1$2$3");

/**
 * Words one flag as an instruction or as a noun. It is undefined if the console lacks the flag.
 * @param {string} name
 * @param {string | undefined} value
 * @param {boolean} isInstruction
 */
function worded(name, value, isInstruction) {
  if (Object.hasOwn(BUTTONS, name)) return `${isInstruction ? "click " : ""}${BUTTONS[name](value ?? "")}`;
  if (!Object.hasOwn(FIELDS, name)) return undefined;
  const field = `“${FIELDS[name]}”`;
  if (value === undefined) return isInstruction ? `use ${field}` : field;
  if (name !== "rewrite" && (value === "on" || value === "off")) {
    const verb = value === "on" ? "tick" : "untick";
    return isInstruction ? `${verb} ${field}` : `${field} ${verb}ed`;
  }
  const text = (name === "rewrite" ? REWRITE_CHOICES[value] : value) || "nothing";
  return isInstruction ? `set ${field} to ${text}` : `${field} set to ${text}`;
}

/**
 * A message with its flags reworded. Whole commands stay, and so do flags that the console lacks.
 * @param {string} message
 */
export function withoutFlags(message) {
  let hasInstruction = false;
  return message.replaceAll("name it with --table SCHEMA/TABLE", "open its Options").replace(PASSAGE, (whole, verb = "", code, bare) => {
    const flags = code ?? bare;
    if (!flags.startsWith("--")) return whole;
    const isInstruction = verb === "or " ? hasInstruction : verb !== "";
    const parts = [...flags.matchAll(FLAG)].map(([, name, value]) => worded(name, value && unquoted(value), isInstruction));
    if (parts.includes(undefined)) return whole;
    hasInstruction ||= isInstruction;
    const text = parts.join(" and ");
    if (verb === "or ") return verb + text;
    return verb === "Pass " ? text[0].toUpperCase() + text.slice(1) : text;
  });
}
