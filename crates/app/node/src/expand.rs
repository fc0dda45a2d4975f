//! `{a...b}` in a drive list: `/data/d{1...4}` is four paths, `{01...12}` keeps its zeroes.

/// Most drives of one list: those of a thousand nodes with 24 each, and some.
const PATHS_MAX: usize = 32_768;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ExpandError {
    #[error("'{0}': invalid range; use the form {{1...4}}")]
    Malformed(String),
    #[error("'{0}': the range counts down")]
    Descending(String),
    #[error("'{0}' expands to more than {PATHS_MAX} drives")]
    TooMany(String),
    #[error("'{0}' is listed twice")]
    Twice(String),
}

/// All paths of a list, in its order.
pub(crate) fn expand_all(patterns: &[String]) -> Result<Vec<String>, ExpandError> {
    let mut paths: Vec<String> = Vec::new();
    for pattern in patterns {
        paths.extend(expand(pattern)?);
        if paths.len() > PATHS_MAX {
            return Err(ExpandError::TooMany(pattern.clone()));
        }
    }
    let mut sorted: Vec<&String> = paths.iter().collect();
    sorted.sort();
    match sorted.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(ExpandError::Twice(pair[0].clone())),
        None => Ok(paths),
    }
}

fn expand(pattern: &str) -> Result<Vec<String>, ExpandError> {
    let malformed = || ExpandError::Malformed(pattern.to_owned());
    let Some(open) = pattern.find('{') else {
        return if pattern.contains('}') { Err(malformed()) } else { Ok(vec![pattern.to_owned()]) };
    };
    let close = open + pattern[open..].find('}').ok_or_else(malformed)?;
    let (first, last) = pattern[open + 1..close].split_once("...").ok_or_else(malformed)?;
    let number = |text: &str| -> Result<u32, ExpandError> {
        let is_digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        if is_digits { text.parse().map_err(|_| malformed()) } else { Err(malformed()) }
    };
    let from = number(first)?;
    let to = number(last)?;
    if from > to {
        return Err(ExpandError::Descending(pattern.to_owned()));
    }
    if to - from >= u32::try_from(PATHS_MAX).unwrap_or(u32::MAX) {
        return Err(ExpandError::TooMany(pattern.to_owned()));
    }
    let width = if first.starts_with('0') { first.len() } else { 0 };
    let rest = expand(&pattern[close + 1..])?;
    let mut out = Vec::new();
    for n in from..=to {
        for tail in &rest {
            if out.len() >= PATHS_MAX {
                return Err(ExpandError::TooMany(pattern.to_owned()));
            }
            out.push(format!("{}{n:0width$}{tail}", &pattern[..open]));
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(patterns: &[&str], expected: Option<&[&str]>) {
        let patterns: Vec<String> = patterns.iter().map(|p| (*p).to_owned()).collect();
        let got = expand_all(&patterns).ok();
        let expected = expected.map(|e| e.iter().map(|p| (*p).to_owned()).collect::<Vec<_>>());
        assert_eq!(got, expected, "{patterns:?}");
    }

    #[test]
    fn ranges() {
        check(&["/data"], Some(&["/data"]));
        check(&["/data/d{1...3}"], Some(&["/data/d1", "/data/d2", "/data/d3"]));
        check(&["/d{09...10}"], Some(&["/d09", "/d10"]));
        check(&["/a{1...2}/b{1...2}"], Some(&["/a1/b1", "/a1/b2", "/a2/b1", "/a2/b2"]));
        check(&["/x", "/y"], Some(&["/x", "/y"]));
        for bad in
            ["/d{1..4}", "/d{4...1}", "/d{1...", "/d}", "/d{a...b}", "/d{1...999999999}", "/d{}"]
        {
            check(&[bad], None);
        }
        check(&["/x", "/x"], None);
        check(&["/d{1...1000}/e{1...1000}"], None);
    }
}
