//! `lakeport apply`: makes shares and recipients match a YAML or JSON file, or exports them as YAML.

mod yaml;

use crate::Task;
use crate::alias_file::AliasFile;
use crate::target::parse_alias;
use crate::{ClientError, Context};
use clap::Args;
use lakeport_admin_api::{self as api, ApplyRequest, ApplyResult, NoBlankKeys, SharingConfig};
use lakeport_diagnostics::Code;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use std::fmt;
use std::io::Read;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};

/// The largest file, which is also the largest request that a server takes.
const FILE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Open brackets. A valid file has at most 9, and the parser's time grows with the square of their number.
const NESTING_MAX: usize = 1_000;

const SAMPLE: &str = "The file:
  shares:
    - name: sales
      schemas:
        - name: emea
          tables:
            - name: orders
              delta: s3://analytics/orders
              options: {exempt: true, history: true, startVersion: current}
            - name: customer
              iceberg: {warehouse: lake, namespace: tpch, table: customer}
              options: {columns: [id, name], rowFilter: \"region = 'EMEA'\"}
          volumes:
            - {name: docs, location: s3://analytics/docs}
        - name: tpch
          source:
            iceberg: {warehouse: lake, namespace: tpch}
            exclude: [customer, \"tmp_*\"]
            options: {exempt: true}
  recipients:
    - name: acme
      shares: [sales]
      limits: {requestsPerSecond: 50}

A listed share or recipient gets exactly the listed tables, options and grants. History is off unless it is set.
In a share with a filter, mask or column list, a new table without one is withheld unless it is exempt.
A recipient stays suspended unless the file has `suspended: false`. Tokens are not part of the file.";

/// Make shares and recipients match a YAML or JSON file, or export them as YAML
#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport apply here --export > shares.yaml
  lakeport apply here -f shares.yaml --dry-run
  lakeport apply here -f shares.yaml --prune",
    after_help = SAMPLE
)]
pub struct ApplyArgs {
    /// Alias of the store (default: the only alias)
    alias: Option<String>,
    /// The YAML or JSON file; - for standard input
    #[arg(long, short, required_unless_present = "export")]
    file: Option<PathBuf>,
    /// Validate the file and print the differences, without changing anything
    #[arg(long, visible_alias = "diff")]
    dry_run: bool,
    /// Also remove shares and recipients that the file does not list, with their tokens
    #[arg(long)]
    prune: bool,
    /// Print the store's shares and recipients as a file for this command
    #[arg(long, conflicts_with_all = ["file", "dry_run", "prune"])]
    export: bool,
}

pub fn run(args: ApplyArgs, context: &Context) -> Task<'_> {
    Box::pin(async move {
        let alias = match &args.alias {
            Some(alias) => parse_alias(alias)?,
            None => only_alias()?,
        };
        let store = context.api(&alias)?;
        let Some(path) = &args.file else {
            let config = store.get(&api::EXPORT_SHARING, []).await?;
            let value = serde_norway::to_value(&config)
                .map_err(|e| ClientError::local("the export", std::io::Error::other(e)))?;
            return context.out.verbatim("SharingConfig", &config, || yaml::document(&value));
        };
        let file = File::read(path)?;
        let request =
            ApplyRequest { config: file.parse()?, dry_run: args.dry_run, prune: args.prune };
        let result = store.call(&api::APPLY_SHARING, [], &request).await;
        let result = result.map_err(|error| file.locate(error))?;
        context.out.result("Apply", &result, || result_text(&result))?;
        result.notes.iter().for_each(|note| context.out.note(note));
        result.warnings.iter().for_each(|warning| context.out.warning(warning));
        context.out.widens(&result.widens);
        Ok(())
    })
}

fn only_alias() -> Result<String, ClientError> {
    let names: Vec<String> = AliasFile::of_this_user()?.read()?.into_keys().collect();
    match &names[..] {
        [only] => Ok(only.clone()),
        names => Err(ClientError::usage(
            format!("the store is not named, and there are {} aliases", names.len()),
            "write `lakeport apply ALIAS -f FILE`; `lakeport alias list` lists the aliases",
        )),
    }
}

fn result_text(result: &ApplyResult) -> String {
    let mut lines = Vec::new();
    for change in &result.changes {
        let sign = match change.action.as_str() {
            "create" => '+',
            "remove" => '-',
            _ => '~',
        };
        lines.push(format!("{sign} {} {}", change.object, change.name));
        lines.extend(change.details.iter().map(|detail| format!("    {detail}")));
    }
    let count =
        |action: &str| result.changes.iter().filter(|change| change.action == action).count();
    let created = count("create");
    let updated = count("update");
    let removed = count("remove");
    if result.dry_run && !result.consequences.is_empty() {
        lines.push("It needs a confirmation, which --yes gives:".to_owned());
        lines.extend(result.consequences.iter().map(|sentence| format!("    {sentence}")));
    }
    lines.push(match (result.changes.is_empty(), result.dry_run) {
        (true, _) => "No changes.".to_owned(),
        (false, true) => {
            format!("Dry run: {created} to create, {updated} to update, {removed} to remove.")
        }
        (false, false) => {
            format!("Applied: {created} created, {updated} updated, {removed} removed.")
        }
    });
    lines.join("\n")
}

struct File {
    name: String,
    text: String,
    /// A YAML parser rejects some JSON, such as the surrogate pair of an emoji, and folds line separators in its strings.
    is_json: bool,
}

/// An error of either parser.
struct ParseError {
    cause: String,
    position: Option<Position>,
}

#[derive(Clone, Copy)]
struct Position {
    line: usize,
    column: usize,
}

impl File {
    fn read(path: &Path) -> Result<Self, ClientError> {
        let is_stdin = path == Path::new("-");
        let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
        let mut bytes = Vec::new();
        let max = FILE_BYTES_MAX as u64 + 1;
        let read = if is_stdin {
            std::io::stdin().take(max).read_to_end(&mut bytes)
        } else {
            std::fs::File::open(path).and_then(|file| file.take(max).read_to_end(&mut bytes))
        };
        read.map_err(|error| ClientError::local(&name, error))?;
        Self::decode(name, &bytes)
    }

    /// UTF-8, or UTF-16 with a byte order mark, as PowerShell redirects an export.
    fn decode(name: String, bytes: &[u8]) -> Result<Self, ClientError> {
        if bytes.len() > FILE_BYTES_MAX {
            return Err(invalid(format!("{name}: the file has more than {FILE_BYTES_MAX} bytes")));
        }
        let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
        if has_errors || text.contains('\0') {
            let before = text.split(['\u{fffd}', '\0']).next().unwrap_or_default();
            let line = before.matches('\n').count() + 1;
            return Err(ClientError::usage(
                format!("{name}:{line}: the text is not UTF-8"),
                "save the file as UTF-8",
            ));
        }
        let is_json =
            Path::new(&name).extension().is_some_and(|end| end.eq_ignore_ascii_case("json"))
                || serde_json::from_str::<IgnoredAny>(&text).is_ok();
        Ok(Self { name, text: text.into_owned(), is_json })
    }

    fn visit<'de, S: DeserializeSeed<'de>>(&'de self, seed: S) -> Result<S::Value, ParseError> {
        if self.is_json {
            let mut json = serde_json::Deserializer::from_str(&self.text);
            let value = seed.deserialize(&mut json).and_then(|value| json.end().map(|()| value));
            return value.map_err(|error| ParseError {
                cause: error.to_string(),
                position: Some(Position { line: error.line(), column: error.column() }),
            });
        }
        seed.deserialize(serde_norway::Deserializer::from_str(&self.text)).map_err(|error| {
            ParseError {
                cause: error.to_string(),
                position: error
                    .location()
                    .map(|at| Position { line: at.line(), column: at.column() }),
            }
        })
    }

    fn parse_as<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        self.visit(PhantomData::<T>).map_err(|ParseError { cause, position }| match position {
            Some(Position { line, column }) => {
                let cause = cause.replacen(&format!(" at line {line} column {column}"), "", 1);
                invalid(format!("{}:{line}:{column}: {cause}{}", self.name, self.hint(line)))
            }
            None => invalid(format!("{}: {cause}", self.name)),
        })
    }

    fn parse(&self) -> Result<SharingConfig, ClientError> {
        if !self.is_json {
            self.check_nesting()?;
        }
        // Otherwise a syntax error is reported as whatever it makes of the lines before it.
        self.parse_as::<IgnoredAny>()?;
        let config: SharingConfig = self.parse_as()?;
        if config == SharingConfig::default() {
            return Err(invalid(format!(
                "{}: the file lists neither `shares` nor `recipients`",
                self.name
            )));
        }
        self.parse_as::<NoBlankKeys>()?;
        Ok(config)
    }

    /// Names the invisible or pasted characters that explain an error, in its line or the one before.
    fn hint(&self, line: usize) -> &'static str {
        let mut near = self.text.lines().take(line).skip(line.saturating_sub(2));
        let hint = near.find_map(|line| match line.trim_start_matches(' ') {
            line if line.starts_with('\t') && !self.is_json => {
                Some("; indent with spaces, not tabs")
            }
            line if line.starts_with("```") => Some("; remove the Markdown fence"),
            line if line.contains('\u{a0}') => {
                Some("; replace the no-break space with a plain one")
            }
            _ => None,
        });
        hint.unwrap_or_default()
    }

    /// Refuses what the YAML parser would take too long for.
    fn check_nesting(&self) -> Result<(), ClientError> {
        let mut depth = 0;
        for (index, line) in self.text.lines().enumerate() {
            let refuse =
                |cause: &str| Err(invalid(format!("{}:{}: {cause}", self.name, index + 1)));
            for byte in line.bytes() {
                match byte {
                    b'[' | b'{' if depth == NESTING_MAX => {
                        return refuse("brackets are nested too deeply");
                    }
                    b'[' | b'{' => depth += 1,
                    b']' | b'}' => depth = usize::saturating_sub(depth, 1),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Adds the file and line to a server's error about an item of the file.
    fn locate(&self, mut error: ClientError) -> ClientError {
        if let ClientError::Refused { message, diagnostics, .. } = &mut error
            && let Some(item) =
                diagnostics.iter().rfind(|one| one.is(Code::InConfiguration { path: "" }))
            && let Some(line) = item.parameters.get("path").and_then(|path| self.line_of(path))
        {
            *message = format!("{}:{line}: {message}", self.name);
        }
        error
    }

    /// The line of a path such as `shares[0].schemas[1]`.
    fn line_of(&self, path: &str) -> Option<usize> {
        let steps: Vec<&str> =
            path.split(['.', '[', ']']).filter(|step| !step.is_empty()).collect();
        Some(self.visit(Seek(&steps)).err()?.position?.line)
    }
}

fn invalid(message: String) -> ClientError {
    ClientError::usage(message, "nothing was changed; `lakeport apply --help` shows the format")
}

/// Follows keys and indexes, and fails where they end: the parser gives positions only with errors.
struct Seek<'a>(&'a [&'a str]);

impl<'de> DeserializeSeed<'de> for Seek<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seek<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a mapping or sequence")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let (step, rest) = self.0.split_first().ok_or_else(|| de::Error::custom("found"))?;
        while let Some(key) = map.next_key::<String>()? {
            if key == *step {
                map.next_value_seed(Seek(rest))?
            } else {
                map.next_value::<IgnoredAny>().map(drop)?
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let (step, rest) = self.0.split_first().ok_or_else(|| de::Error::custom("found"))?;
        for _ in 0..step.parse::<usize>().unwrap_or(0) {
            items.next_element::<IgnoredAny>()?;
        }
        items.next_element_seed(Seek(rest)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> String {
        let lines = SAMPLE.lines().skip(1).take_while(|line| !line.is_empty());
        lines.map(|line| format!("{}\n", &line[2..])).collect()
    }

    fn file(bytes: &[u8]) -> File {
        File::decode("f".to_owned(), bytes).unwrap()
    }

    #[test]
    fn the_sample_reads_the_same_however_it_is_saved() {
        let text = sample();
        let config = file(text.as_bytes()).parse().unwrap();
        assert_eq!(config.shares.as_ref().unwrap()[0].schemas.len(), 2);
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let exported = yaml::document(&serde_norway::to_value(&config).unwrap());
        let json = serde_json::to_vec(&config).unwrap();
        for bytes in [windows.as_bytes(), &utf16, exported.as_bytes(), &json] {
            assert_eq!(file(bytes).parse().unwrap(), config);
        }
    }

    #[test]
    fn a_key_without_a_value_is_refused_with_its_line() {
        for (old, new, expected) in [
            ("limits: {requestsPerSecond: 50}", "allowedAddresses:", "f:22:"),
            ("options: {exempt: true, history: true, startVersion: current}", "options:", "f:8:"),
            ("exclude: [customer, \"tmp_*\"]", "exclude:", "f:17:"),
            ("exclude: [customer, \"tmp_*\"]", "exclude: [~]", "f:17:"),
        ] {
            let error = file(sample().replace(old, new).as_bytes()).parse();
            let error = error.unwrap_err().to_string();
            assert!(error.contains("has no value") && error.contains(expected), "{error}");
        }
        let tagged = "shares: [{name: !!str 7, description: !note text, schemas: }]";
        assert!(file(tagged.as_bytes()).parse().is_ok());
    }

    #[test]
    fn null_is_never_text() {
        for text in [
            "shares: [{name: a, description: ~, schemas: null}]",
            r#"{"shares": [{"name": "a", "description": null}]}"#,
        ] {
            assert_eq!(file(text.as_bytes()).parse().unwrap().shares.unwrap()[0].description, "");
        }
        let error = file(b"shares: [{name: a, rule: {rowFilter: null}}]").parse().unwrap_err();
        assert!(error.to_string().contains("`rowFilter` has no value"), "{error}");
    }

    #[test]
    fn json_is_read_as_json() {
        let json =
            file(b"{\"recipients\": [\n{\"name\": \"a\", \"description\": \"\\ud83d\\ude80\"}]}");
        assert_eq!(json.parse().unwrap().recipients.unwrap()[0].description, "\u{1f680}");
        assert_eq!(json.line_of("recipients[0]"), Some(2));
    }

    #[test]
    fn deep_nesting_is_refused_before_parsing() {
        let error = file(&vec![b'['; FILE_BYTES_MAX]).parse().unwrap_err();
        assert!(error.to_string().contains("nested too deeply"), "{error}");
    }

    #[test]
    fn invisible_characters_are_named() {
        for (old, new, cause) in [
            ("    schemas", "\tschemas", "tabs"),
            ("schemas:\n", "description:\u{a0}x\n    schemas:\n", "no-break"),
        ] {
            let error = file(sample().replace(old, new).as_bytes()).parse().unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        }
    }

    #[test]
    fn paths_lead_to_lines() {
        let file = file(sample().as_bytes());
        assert_eq!(file.line_of("shares[0].schemas[0].tables[1]"), Some(9));
        assert_eq!(file.line_of("recipients[0]"), Some(20));
        assert_eq!(file.line_of("you are not allowed"), None);
    }
}
