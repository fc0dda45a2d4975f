// The server words its remedies for the command line. These say what to click instead, wherever the console can do it.

const BY_CODE = {
  NoSuchShare: "open Shares to see which ones exist",
  NoSuchRecipient: "open Recipients to see which ones exist",
  NoSuchBucket: "open Buckets to see which ones exist",
  NoSuchUser: "open Users and policies to see which ones exist",
  NoSuchTableException: "open Tables, and click Refresh",
  NoSuchViewException: "open Tables, and click Refresh",
  NoSuchWarehouseException: "open Tables, and click Refresh",
};

const PHRASES = [
  [/`lakeport admin (info|cluster (health|info)|(drive|node|job) list)( ALIAS)?`/g, "the Cluster page"],
  [/`lakeport admin config list ALIAS`/g, "the Settings page"],
  [/run `lakeport admin config set ALIAS (\S+) ([^`]+)`/g, "set $1 to $2 under Settings"],
  [/`lakeport admin config set ALIAS (\S+) ([^`]+)`/g, "setting $1 to $2 under Settings"],
  [/(?:run )?lakeport admin config set ALIAS (\S+) ([^\s,]*[^\s,.])/g, "set $1 to $2 under Settings"],
  [/run `lakeport admin config reset ALIAS ([^`]+)`/g, "reset $1 under Settings"],
  [/with `lakeport admin config set`/g, "under Settings"],
  [/`(lakeport )?(table )?share info( ALIAS\/SHARE)?`/g, "the share's page"],
  [/`lakeport recipient grant ALIAS\/(\S+) ([^`]+)`/g, "granting $2 on the page of $1"],
  [/add one: lakeport table share update ALIAS\/\S+ --add SCHEMA:TABLE-SPEC/g, "click Add tables"],
  [/name it with --as/g, "choose it under Preview as"],
  [/with `lakeport recipient (update ALIAS\/\S+ --property[^`]*|token create ALIAS\/RECIPIENT)`/g, "on the recipient's page"],
  [/with `lakeport share preview ALIAS\/SHARE --as RECIPIENT`/g, "in the table's Options, under Preview as"],
  [/with `lakeport table maintenance`/g, "on its Maintenance tab"],
  [/(?:run:? )?`?lakeport table share update ALIAS\/(\S+) --table (\S+) --delete-protection off`?/g, "untick Delete protection in the Options of $2 in the share $1"],
  [/pass `--remove "?([^`"]+)"?`( to `lakeport (table )?share update`)?/g, "click Remove beside $1"],
  [/with `lakeport table share update ALIAS\/SHARE --table SCHEMA\/TABLE` and --columns[^.;]*/g, "in the table's Options, with Open the table again"],
  [/pass `--expires ([^`]+)`/g, "enter a lifetime of at most $1"],
  [/pass `--history on`/g, "tick History"],
  [/with (`--rewrite on`|--rewrite on)/g, "with Plain Parquet ticked"],
  [/leave it out with --columns/g, "untick it under Share only some columns or rows"],
];

export const inClicks = (text) => text && PHRASES.reduce((result, [phrase, clicks]) => result.replace(phrase, clicks), text);

export const remedyFor = (code, remedy) =>
  BY_CODE[code] ?? (/NAME:(delta|iceberg|uniform):|lakeport table list/.test(remedy) ? "open Tables, and pick one from the list" : inClicks(remedy));
