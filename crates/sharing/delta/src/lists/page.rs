use crate::capabilities::client_of;
use crate::error::{Error, json};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::StatusCode;
use http::request::Parts;
use lakeport_diagnostics::clients::Quirk;
use serde::Serialize;

/// The largest `maxResults` that is followed.
pub(crate) const PAGE_MAX: usize = 500;
/// Without `maxResults` a list is complete, because Power BI and others ignore page tokens. The limits of a share keep
/// every list far below this.
const COMPLETE: usize = 1 << 30;
/// Longest token that is looked at.
const TOKEN_MAX: usize = 4_096;

/// `maxResults` and `pageToken`.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) max: usize,
    /// What the page comes behind.
    pub(crate) after: Option<Vec<String>>,
    scope: String,
    /// Whether an empty list is sent without `items`. Power BI fails on an empty array.
    omits_empty: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PageOf<T> {
    pub(crate) items: Vec<T>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next_page_token: Option<String>,
}

impl Page {
    pub(crate) fn of(request: &Parts, scope: String) -> Result<Self, Error> {
        Ok(Self {
            omits_empty: client_of(&request.headers).has(Quirk::FailsOnEmptyList),
            ..Self::parse(request.uri.query(), scope)?
        })
    }

    /// `scope` names the list: a token of another list is refused.
    fn parse(query: Option<&str>, scope: String) -> Result<Self, Error> {
        let mut page = Self { max: COMPLETE, omits_empty: false, after: None, scope };
        for (name, value) in url::form_urlencoded::parse(query.unwrap_or_default().as_bytes()) {
            match &*name {
                "maxResults" => {
                    let max: u32 = value.parse().map_err(|_| {
                        Error::parameter("'maxResults' must be a non-negative integer")
                    })?;
                    page.max = PAGE_MAX.min(usize::try_from(max).unwrap_or(PAGE_MAX));
                }
                "pageToken" if !value.is_empty() => page.after = Some(page.open(&value)?),
                _ => {}
            }
        }
        Ok(page)
    }

    fn open(&self, token: &str) -> Result<Vec<String>, Error> {
        let invalid = || Error::parameter("invalid 'nextPageToken'");
        if token.len() > TOKEN_MAX {
            return Err(invalid());
        }
        let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| invalid())?;
        let (scope, after): (String, Vec<String>) =
            serde_json::from_slice(&bytes).map_err(|_| invalid())?;
        if scope != self.scope { Err(invalid()) } else { Ok(after) }
    }

    fn token(&self, after: &[String]) -> String {
        let text = serde_json::to_vec(&(&self.scope, after)).unwrap_or_default();
        URL_SAFE_NO_PAD.encode(text)
    }

    /// The answer from up to one item more than the page has, each with its position in the list.
    pub(crate) fn answer<T>(&self, mut found: Vec<(Vec<String>, T)>) -> PageOf<T> {
        let has_more = found.len() > self.max;
        found.truncate(self.max);
        let start = self.after.clone().unwrap_or_default();
        let last = found.last().map_or(start, |(position, _)| position.clone());
        PageOf {
            next_page_token: has_more.then(|| self.token(&last)),
            items: found.into_iter().map(|(_, item)| item).collect(),
        }
    }

    /// The response for up to one item more than the page has. `position` gives the names that
    /// order an item.
    pub(crate) fn respond<T: Serialize>(
        &self,
        items: impl IntoIterator<Item = T>,
        position: impl Fn(&T) -> Vec<String>,
    ) -> Response {
        let found = items.into_iter().map(|item| (position(&item), item));
        let page = self.answer(found.collect());
        if self.omits_empty && page.items.is_empty() && page.next_page_token.is_none() {
            json(StatusCode::OK, &serde_json::Map::new())
        } else {
            json(StatusCode::OK, &page)
        }
    }

    /// What the page comes behind, when it is `N` names.
    pub(crate) fn behind<const N: usize>(&self) -> Result<Option<[&str; N]>, Error> {
        let Some(after) = &self.after else {
            return Ok(None);
        };
        // A page without items can only say that the list has a beginning.
        if after.is_empty() {
            return Ok(None);
        }
        let names: Vec<&str> = after.iter().map(String::as_str).collect();
        let names = names.try_into();
        names.map(Some).map_err(|_| Error::parameter("invalid 'nextPageToken'"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(n: usize) -> (Vec<String>, usize) {
        (vec![n.to_string()], n)
    }

    #[test]
    fn pages_follow_each_other() {
        let page = Page::parse(Some("maxResults=2"), "a".into()).unwrap();
        let answer = page.answer(vec![position(1), position(2), position(3)]);
        assert_eq!(answer.items, [1, 2]);
        let token = answer.next_page_token.unwrap();
        let next = Page::parse(Some(&format!("pageToken={token}")), "a".into()).unwrap();
        assert_eq!(next.behind::<1>().unwrap(), Some(["2"]));
        assert!(next.answer(vec![position(3)]).next_page_token.is_none());
        let elsewhere = Page::parse(Some(&format!("pageToken={token}")), "b".into());
        assert_eq!(elsewhere.unwrap_err().message, "invalid 'nextPageToken'");
    }

    #[test]
    fn a_list_without_a_size_is_complete() {
        let page = Page::parse(None, "a".into()).unwrap();
        let answer = page.answer((0..20_000).map(position).collect());
        assert_eq!((answer.items.len(), answer.next_page_token), (20_000, None));
    }

    #[test]
    fn no_results_may_be_asked_for() {
        let page = Page::parse(Some("maxResults=0"), "a".into()).unwrap();
        let answer = page.answer(vec![position(1)]);
        assert!(answer.items.is_empty());
        let token = answer.next_page_token.unwrap();
        let next = Page::parse(Some(&format!("pageToken={token}")), "a".into()).unwrap();
        assert_eq!(next.behind::<1>().unwrap(), None);
    }

    #[test]
    fn numbers_and_tokens_are_checked() {
        for bad in ["maxResults=-1", "maxResults=x", "pageToken=x", "pageToken=AAAA"] {
            assert_eq!(Page::parse(Some(bad), "a".into()).unwrap_err().status, 400, "{bad}");
        }
        assert_eq!(Page::parse(Some("maxResults=9999"), "a".into()).unwrap().max, PAGE_MAX);
        assert!(Page::parse(Some("pageToken="), "a".into()).unwrap().after.is_none());
    }
}
