// The server words its remedies for the command line. These say what to click instead, wherever the console can do it.

import { withoutFlags } from "./flags.js";

/** By an error's own code, where that is specific enough. */
const BY_ERROR_CODE = new Map(Object.entries({
  NoSuchShare: "open Shares to see which ones exist",
  NoSuchRecipient: "open Recipients to see which ones exist",
  NoSuchBucket: "open Buckets to see which ones exist",
  BucketNotEmpty: "click Empty beside the bucket, and also delete its versions and delete markers",
  NoSuchUser: "open Users and policies to see which ones exist",
  NoSuchTableException: "open Tables, and click Refresh",
  NoSuchViewException: "open Tables, and click Refresh",
  NoSuchWarehouseException: "open Tables, and click Refresh",
  NoSuchNode: "the Cluster page lists the nodes",
  NoSuchDrive: "the Cluster page lists the drives",
  NoSuchJob: "the Cluster page lists the jobs; a heal or verify job can be started again",
  NoSuchSetting: "the Settings page lists the settings",
  RunsByItself: "setting heal.speed to 100MB under Settings slows it down, and setting rebalance to off stops rebalancing",
}));

const SET_ENDPOINT = "set delta_sharing.endpoint to https://HOST under Settings, and issue new profiles";

/** A line for each code of lakeport-diagnostics, which a Rust test compares. With null, the server's words stay. */
const REMEDIES = {
  DeniedByPolicy: (_, { isRoot }) => (isRoot ? "check the bucket's policy on its Rules page, and that of your access key under Root keys" : "ask an administrator for a policy that allows it"),
  FeatureLevelTooLow: () => "upgrade every node, and if the level is held, reset feature_level.hold under Settings",
  InConfiguration: null,
  UndropNameUnavailable: null,
  MissingToken: null,
  TooManyInvalidTokens: null,
  LifetimeTooLong: ({ max }) => `enter a lifetime of at most ${max}, or raise delta_sharing.max_token_lifetime`,
  NoTokenToRotate: () => "create one on the recipient's page",
  ShareNotGranted: ({ recipient, share }) => `granting ${share} on the page of ${recipient} allows it`,
  TableNotFound: () => "open Tables, and pick one from the list",
  TableNotInShare: () => "the share's page lists its tables",
  EmptyShare: () => "click Add tables",
  HistoryOff: () => "also tick History",
  MaintenanceOfDeltaOnly: () => "configure that of an Iceberg table on its Maintenance tab",
  TableBlocksPublishing: ({ schema, table }) => `repair it, or click Remove beside ${schema}/${table}`,
  TableNotPublished: null,
  TableClosed: () => "check its columns and filters and set them again in the table's Options, with Open the table again",
  ViewChanged: ({ schema, table }) => `click Approve beside ${schema}/${table} to share the view that has this name as it is now`,
  BucketDeleted: ({ schema, table }) => `click Remove beside ${schema}/${table}, or Reattach to share what is there now with the same restrictions`,
  TableWithheld: ({ schema, table }) => `click Exempt beside ${schema}/${table} to share all of it, or add it with a filter, mask or column list`,
  TableReplaced: ({ schema, table }) => `click Reattach beside ${schema}/${table} to share that one with the same restrictions`,
  RewriteNeeded: () => "with Rewrite files set to Where needed",
  UnreadableColumn: () => "untick it under Share only some columns or rows",
  MissingProperty: () => "set it on the recipient's page",
  RecipientAttributeNeeded: () => "choose a recipient under Run as in the doctor or Preview as in the table's Options, and set properties on the recipient's page; a claim must be in the recipient's JWT",
  RowsDependOnRecipient: () => "in the table's Options, under Preview as",
  DeleteProtected: ({ share, schema, table }) => `untick Delete protection in the Options of ${schema}/${table} in the share ${share}`,
  KeptForPublishing: ({ share, schema, table }) => `click Remove beside ${schema}/${table} in the share ${share}`,
  HostNotResolved: ({ host }) => `add a DNS record for ${host}; or choose another name: ${SET_ENDPOINT}`,
  EndpointNotPublic: () => `for recipients elsewhere, give the store a public name: ${SET_ENDPOINT}`,
  PlainHttp: () => `start the servers with --certs-dir, or end TLS at the load balancer; then ${SET_ENDPOINT}`,
  TlsHandshakeFailed: () => `serve TLS 1.2 or 1.3 at this port; or correct the scheme and port: ${SET_ENDPOINT}`,
  CertificateNameMismatch: ({ host }) => `get one with ${host} as a subject alternative name; or use a name that it has: ${SET_ENDPOINT}`,
  InvalidFileUrl: () => SET_ENDPOINT,
  PlainHttpFileUrls: ({ endpoint }) => `tell the store its address: set delta_sharing.endpoint to ${endpoint} under Settings. With delta_sharing.urls set to direct, the nodes need TLS too`,
  FileHostUnreachable: () => "make that host reachable, or under Settings set delta_sharing.endpoint to the profile's address or delta_sharing.urls to balanced",
  ServerFailure: () => "check the store on the Cluster page; its log has the cause",
  ImportOption: ({ option }, { labels }) => labels?.has(option) && `“${labels.get(option)}”`,
  ImportOptionSuggested: ({ option }, { labels }) => labels?.has(option) && `use “${labels.get(option)}”`,
  ImportAnswer: null,
  StandardInput: (_, { fileName }) => fileName,
};

/** After words that say the same. */
const FLAGS = / \(`--(rule|exempt)\b[^`]*`\)/g;

/** A command that changes a setting. */
const SET_SETTING = /(?:run:? )?lakeport admin config set ALIAS ([\w.]+) (off|on)\b/g;

const RAISE_QUOTA = "raise it with `lakeport admin quota set`";

const clicksFor = ({ code, parameters = {} }, page) => Object.hasOwn(REMEDIES, code) && REMEDIES[code]?.(parameters, page);

/** A diagnostic's words in place of its advice, which may begin a sentence. */
function replacement(diagnostic, page) {
  const clicks = clicksFor(diagnostic, page) || diagnostic.advice;
  return /^[A-Z]/.test(diagnostic.advice) ? clicks[0].toUpperCase() + clicks.slice(1) : clicks;
}

/** A message with the advice of its diagnostics replaced. `page` has what only the page knows, such as its labels. */
export function inClicks(message, diagnostics = [], page = {}) {
  // The longest first, because one may contain another. What was inserted is not searched again.
  const replace = (text, [first, ...rest]) => (first ? text.split(first.advice).map((part) => replace(part, rest)).join(replacement(first, page)) : text);
  const text = replace(message, diagnostics.filter(({ advice }) => advice && message?.includes(advice)).sort((a, b) => b.advice.length - a.advice.length))?.replace(FLAGS, "")
    .replace(SET_SETTING, "set $1 to $2 under Settings").replace(RAISE_QUOTA, "raise it on the bucket's Rules page");
  // An import has flags of the same names, which its diagnostics identify.
  return text && !page.labels ? withoutFlags(text) : text;
}

/** The remedy of an error or a finding. */
export const remedyOf = ({ code, remedy, diagnostics = [] }, page = {}) =>
  diagnostics.map((one) => !one.advice && clicksFor(one, page)).find(Boolean) ?? BY_ERROR_CODE.get(code) ?? inClicks(remedy, diagnostics);
