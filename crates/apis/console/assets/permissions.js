// What the user may do, as the server says. It only decides what is shown: the server authorises every request.

import { json, query, session } from "./api.js";

let anywhere = () => false;

/**
 * A function that tells whether any of the given actions is allowed on `{ share }`, `{ recipient }`, `{ bucket }`, the objects
 * of `{ bucket, prefix }`, or `{ warehouse, namespace, table or view, uuid }`. If the server can't say, nothing is hidden.
 */
export async function permissionsOn(place) {
  const { actions } = await json("GET", `/permissions?${query(place)}`).catch(() => ({}));
  return (...wanted) => !actions || wanted.some((action) => actions.includes(action));
}

export const loadPermissions = async () => (anywhere = await permissionsOn({}));

/** Whether any of the actions is allowed on something. */
export const may = (...actions) => anywhere(...actions);

export const sharing = (action) => `admin:DeltaSharing${action}`;
export const mayShare = () => may(sharing("CreateShare"), sharing("UpdateShare"));
export const mayCreateTables = () => may("s3tables:CreateTable") || (may("s3:PutObject") && may("s3:ListBucket"));

/** By a page's name. `isDetail` is for the page of one item, which needs no permission to list, and `kind` is its next segment. */
const PAGES = {
  "": () => may("admin:ServerInfo"),
  shares: (isDetail) => may(sharing(isDetail ? "GetShare" : "ListShares")),
  recipients: (isDetail) => may(sharing(isDetail ? "GetRecipient" : "ListRecipients")),
  activity: () => may(sharing("GetActivity")),
  tables: (isDetail) => may("s3tables:ListTables", "s3tables:GetTable", "s3tables:GetView")
    || (may("s3:ListBucket") && may("s3:GetObject") && (isDetail || may("s3:ListAllMyBuckets"))),
  import: () => mayCreateTables() || may("s3tables:UpdateTable"),
  buckets: (isDetail) => may("s3:ListBucket") || (!isDetail && may("s3:ListAllMyBuckets", "s3:CreateBucket")),
  access: (isDetail, kind) => (isDetail ? may(kind === "groups" ? "admin:GetGroup" : "admin:GetUser")
    : may("admin:ListUsers", "admin:ListGroups", "admin:ListUserPolicies", "admin:ListServiceAccounts")),
  keys: () => Boolean(session.ldapUsername),
  audit: () => may("admin:AuditRead"),
  cluster: () => may("admin:ServerInfo"),
  protection: () => may("admin:ServerInfo", "admin:Backup"),
  settings: () => may("admin:ConfigGet"),
};

export const mayOpen = (name = "", ...rest) => !Object.hasOwn(PAGES, name) || PAGES[name](rest.length > 0, rest[0]);
