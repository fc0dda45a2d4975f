//! Paginated and unpaginated list responses.
//!
//! A client that sends no `pageToken` must get the whole list in one response. A million tables are
//! too many to buffer, so the response is streamed from a single view of control state. If a read
//! fails halfway the connection is aborted, so that a truncated list never looks complete.

use crate::error::Error;
use axum::body::Body;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures::stream;
use http::{HeaderValue, header};
use lakeport_metadata::control::ReadError;
use serde_json::Value;

/// The default and maximum page size, and the batch size of an unpaginated list.
const PAGE_MAX: usize = 1_000;

/// The longest accepted token, which fits the longest name after escaping and encoding.
const TOKEN_BYTES_MAX: usize = 8_192;

/// Reads up to a number of items after a name. Each item comes with its name, which is the cursor
/// for the next read.
pub type Items = Box<dyn Fn(Option<&str>, usize) -> Result<Vec<(String, Value)>, ReadError> + Send>;

#[derive(Debug, PartialEq, Eq)]
pub struct Page {
    /// `None` requests the whole list.
    size: Option<usize>,
    after: Option<String>,
    scope: String,
}

impl Page {
    /// Parses `pageToken` and `pageSize`. `scope` identifies the list, so that the token of another
    /// list is rejected.
    pub fn parse(token: Option<&str>, size: Option<&str>, scope: String) -> Result<Self, Error> {
        let size = match size {
            None => PAGE_MAX,
            Some(text) => match text.parse::<u64>() {
                Ok(size @ 1..) => usize::try_from(size).map_or(PAGE_MAX, |s| s.min(PAGE_MAX)),
                _ => return Err(Error::malformed("pageSize must be a positive integer")),
            },
        };
        let after = match token {
            None | Some("") => None,
            Some(token) => Some(open(token, &scope)?),
        };
        Ok(Self { size: token.map(|_| size), after, scope })
    }

    /// Builds the response, with the items under `field` and the next page token.
    pub fn answer(self, field: &'static str, items: Items) -> Result<Response, Error> {
        let head = Bytes::from(format!("{{\"{field}\":["));
        let body = match self.size {
            Some(size) => {
                let mut found = items(self.after.as_deref(), size + 1)?;
                let has_more = found.len() > size;
                found.truncate(size);
                let last = found.last().filter(|_| has_more);
                let next = last.map(|(name, _)| token(name, &self.scope));
                let text = written(&found, true);
                Body::from([head, text, end(next.as_deref())].concat())
            }
            None => {
                let first = items(None, PAGE_MAX)?;
                let start = [head, written(&first, true)].concat();
                let rest = stream::unfold(Some((first, items)), |state| async move {
                    let (before, items) = state?;
                    if before.len() < PAGE_MAX {
                        return Some((Ok(end(None)), None));
                    }
                    let last = before.last().map(|(name, _)| name.as_str());
                    Some(match items(last, PAGE_MAX) {
                        Ok(found) => (Ok(written(&found, false)), Some((found, items))),
                        Err(error) => {
                            tracing::error!(%error, "a catalog listing was aborted");
                            (Err(error), None)
                        }
                    })
                });
                let start = stream::once(std::future::ready(Ok(Bytes::from(start))));
                Body::from_stream(futures::StreamExt::chain(start, rest))
            }
        };
        let mut response = Response::new(body);
        let json = HeaderValue::from_static("application/json");
        response.headers_mut().insert(header::CONTENT_TYPE, json);
        Ok(response)
    }
}

fn written(items: &[(String, Value)], is_first: bool) -> Bytes {
    let mut text = String::new();
    for (at, (_, item)) in items.iter().enumerate() {
        if at > 0 || !is_first {
            text.push(',');
        }
        text.push_str(&item.to_string());
    }
    text.into()
}

fn end(next: Option<&str>) -> Bytes {
    let next = next.map_or(Value::Null, Value::from);
    format!("],\"next-page-token\":{next}}}").into()
}

/// Encodes the token of the page that follows the item `after`.
pub fn token(after: &str, scope: &str) -> String {
    URL_SAFE_NO_PAD.encode(Value::from(vec![scope, after]).to_string())
}

/// Decodes a token into the name after which its page starts. Refuses a token of another scope.
pub fn open(token: &str, scope: &str) -> Result<String, Error> {
    let invalid = || Error::malformed("pageToken is not valid for this listing");
    if token.len() > TOKEN_BYTES_MAX {
        return Err(invalid());
    }
    let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| invalid())?;
    match serde_json::from_slice::<(String, String)>(&bytes) {
        Ok((of, after)) if of == scope => Ok(after),
        _ => Err(invalid()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Items named 00000, 00001, ….
    fn numbers(n: usize) -> Items {
        Box::new(move |after, max| {
            let from = after.map_or(0, |name| name.parse::<usize>().unwrap() + 1);
            let numbers = (from..n).take(max);
            Ok(numbers.map(|i| (format!("{i:05}"), i.into())).collect())
        })
    }

    async fn answer(page: Page, items: Items) -> (Vec<u64>, Option<String>) {
        let response = page.answer("list", items).unwrap();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
        let json: Value = serde_json::from_slice(&body.unwrap()).unwrap();
        let list = json["list"].as_array().unwrap();
        let token = json["next-page-token"].as_str().map(str::to_owned);
        (list.iter().map(|i| i.as_u64().unwrap()).collect(), token)
    }

    #[tokio::test]
    async fn whole_lists() {
        for n in [0, 1, PAGE_MAX - 1, PAGE_MAX, PAGE_MAX + 1, 3 * PAGE_MAX + 7] {
            let page = Page::parse(None, Some("2"), "a".into()).unwrap();
            let (list, token) = answer(page, numbers(n)).await;
            assert!(list.into_iter().eq(0..n as u64), "{n}");
            assert_eq!(token, None);
        }
    }

    #[tokio::test]
    async fn pages() {
        let mut found = Vec::new();
        let mut token = String::new();
        let mut n_pages = 0;
        loop {
            let page = Page::parse(Some(&token), Some("3"), "a".into()).unwrap();
            let (list, next) = answer(page, numbers(9)).await;
            found.extend(list);
            n_pages += 1;
            match next {
                Some(next) => token = next,
                None => break,
            }
        }
        assert!(found.into_iter().eq(0..9));
        assert_eq!(n_pages, 3);
        assert!(Page::parse(Some(&token), None, "b".into()).is_err());
        for bad in ["x", "AAAA", "=", &"A".repeat(9_000)] {
            assert!(Page::parse(Some(bad), None, "a".into()).is_err());
        }
        for bad in ["0", "-1", "x", ""] {
            assert!(Page::parse(None, Some(bad), "a".into()).is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn a_truncated_list_is_an_error() {
        let items = Box::new(|after: Option<&str>, max| match after {
            None => numbers(PAGE_MAX)(None, max),
            Some(_) => Err(ReadError::Corrupt { what: "entry", key: Vec::new() }),
        });
        let page = Page::parse(None, None, "a".into()).unwrap();
        let response = page.answer("list", items).unwrap();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
        assert!(body.is_err());
    }
}
