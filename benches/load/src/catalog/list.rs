//! A namespace listed to its end: page by page, or in one answer.

use super::api::{CatalogApi, tables};
use super::args::Args;
use std::time::{Duration, Instant};

#[derive(Default)]
pub(super) struct Listed {
    pub(super) tables: u64,
    pub(super) pages: Vec<Duration>,
    pub(super) bytes: u64,
}

/// Lists all tables, and checks that they ascend.
///
/// # Errors
/// When an answer is no list, or tables come out of order.
pub(super) fn run(args: &Args, token: &str) -> Result<Listed, String> {
    let mut api = CatalogApi::new(args, token, 0);
    let mut listed = Listed::default();
    let mut next = String::new();
    let mut last = String::new();
    loop {
        let path = match args.page {
            0 => tables(args),
            page => format!("{}?pageToken={next}&pageSize={page}", tables(args)),
        };
        let begun = Instant::now();
        api.need("GET", &path, "", &[200])?;
        listed.pages.push(begun.elapsed());
        listed.bytes += api.said.len() as u64;
        let page = std::str::from_utf8(&api.said).map_err(|e| e.to_string())?;
        for name in page.split("\"name\":\"").skip(1) {
            let name = name.split('"').next().unwrap_or_default();
            if *name <= *last {
                return Err(format!("{name} comes after {last}"));
            }
            name.clone_into(&mut last);
            listed.tables += 1;
        }
        // Behind the last page it is null. Tokens are of letters that a query takes as they are.
        let Some((_, token)) = page.rsplit_once("\"next-page-token\":\"") else {
            return Ok(listed);
        };
        let token = token.split('"').next().unwrap_or_default();
        token.clone_into(&mut next);
    }
}
