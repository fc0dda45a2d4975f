//! The chain of an error's sources.

use std::error::Error;

/// The error itself, and then each of its sources.
pub fn error_chain<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}

/// The innermost source, or the error itself if it has none.
pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error_chain(error).last().unwrap_or(error)
}

/// The messages of the chain, joined by colons. One that an outer message quotes is left out.
pub fn causes(error: &(dyn Error + 'static)) -> String {
    let messages = error_chain(error).map(ToString::to_string);
    let joined =
        messages.reduce(
            |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") },
        );
    joined.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Layer(&'static str, #[source] Option<Box<dyn Error>>);

    #[test]
    fn a_chain_is_printed_without_repetition() {
        let root = Layer("refused", None);
        assert_eq!(root_cause(&root).to_string(), "refused");
        let middle = Layer("connect (refused)", Some(Box::new(root)));
        let error = Layer("request failed", Some(Box::new(middle)));
        assert_eq!(error_chain(&error).count(), 3);
        assert_eq!(root_cause(&error).to_string(), "refused");
        assert_eq!(causes(&error), "request failed: connect (refused)");
    }
}
