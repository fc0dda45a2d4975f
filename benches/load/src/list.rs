//! A bucket listed to its end, page by page, as one client does it.

use crate::args::Args;
use crate::connection::Connection;
use crate::sign::{Signer, UNSIGNED};
use std::time::{Duration, Instant};

pub(crate) struct Listed {
    pub(crate) keys: u64,
    pub(crate) pages: Vec<Duration>,
    pub(crate) bytes: u64,
}

/// Lists all keys under the prefix, and checks that they ascend.
///
/// # Errors
/// When an answer is no page of a listing, or keys come out of order.
pub(crate) fn run(args: &Args) -> Result<Listed, String> {
    let mut signer = Signer::new(&args.access_key, &args.secret_key, &args.address);
    let mut connection = Connection::new(&args.address).with_tls(args.tls.clone());
    let mut listed = Listed { keys: 0, pages: Vec::new(), bytes: 0 };
    let mut token = None::<String>;
    let mut last = String::new();
    loop {
        let begun = Instant::now();
        let mut query = String::new();
        if let Some(token) = &token {
            query += &format!("continuation-token={}&", escape(token));
        }
        query += &format!("list-type=2&max-keys={}", args.page);
        if !args.prefix.is_empty() {
            query += &format!("&prefix={}", escape(&args.prefix));
        }
        let mut head = signer.head("GET", &format!("/{}", args.bucket), &query, UNSIGNED);
        head += "\r\n";
        let mut page = Vec::new();
        let answer = connection.exchange(&head, &[], &mut |part| page.extend_from_slice(part));
        let answer = answer.map_err(|e| e.to_string())?;
        listed.pages.push(begun.elapsed());
        listed.bytes += page.len() as u64;
        let page = String::from_utf8(page).map_err(|e| e.to_string())?;
        if answer.status != 200 {
            return Err(format!("status {}: {page}", answer.status));
        }
        for key in page.split("<Key>").skip(1) {
            let key = key.split_once("</Key>").ok_or("a key has no end")?.0;
            if *key <= *last {
                return Err(format!("{key} comes after {last}"));
            }
            key.clone_into(&mut last);
            listed.keys += 1;
        }
        token = text_of(&page, "NextContinuationToken").map(str::to_owned);
        if token.is_none() {
            if text_of(&page, "IsTruncated") != Some("false") {
                return Err("a page that is not the last names no next one".to_owned());
            }
            return Ok(listed);
        }
    }
}

pub(crate) fn text_of<'a>(page: &'a str, name: &str) -> Option<&'a str> {
    let behind = page.split_once(&format!("<{name}>"))?.1;
    Some(behind.split_once(&format!("</{name}>"))?.0)
}

fn escape(text: &str) -> String {
    let escaped = text.bytes().map(|byte| match byte {
        b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    });
    escaped.collect()
}
