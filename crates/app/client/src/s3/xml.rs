//! XML documents as trees, for those whose elements are not known in advance.

use quick_xml::Reader;
use quick_xml::escape::{escape, unescape};
use quick_xml::events::Event;

/// S3's documents have fewer than ten levels, and trees are walked recursively.
const DEPTH_MAX: usize = 32;

/// An element without its attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Element {
    pub name: String,
    pub text: String,
    pub children: Vec<Element>,
}

impl Element {
    pub fn leaf(name: &str, text: impl Into<String>) -> Self {
        Self { name: name.to_owned(), text: text.into(), children: Vec::new() }
    }

    pub fn parent(name: &str, children: impl IntoIterator<Item = Self>) -> Self {
        Self { children: children.into_iter().collect(), ..Self::leaf(name, "") }
    }

    /// The root of a complete document.
    pub fn parse(document: &[u8]) -> Option<Self> {
        let mut reader = Reader::from_reader(document);
        reader.config_mut().expand_empty_elements = true;
        let mut open: Vec<Self> = Vec::new();
        loop {
            match reader.read_event().ok()? {
                Event::Start(start) if open.len() < DEPTH_MAX => {
                    open.push(Self::leaf(start.name().into_inner(), ""))
                }
                Event::Start(_) | Event::Eof => return None,
                Event::End(_) => {
                    let done = open.pop()?;
                    match open.last_mut() {
                        Some(parent) => parent.children.push(done),
                        None => return Some(done),
                    }
                }
                Event::Text(text) if !open.is_empty() => open.last_mut()?.text.push_str(&text),
                Event::CData(text) => open.last_mut()?.text.push_str(&text),
                Event::GeneralRef(name) => {
                    let reference = format!("&{};", &*name);
                    open.last_mut()?.text.push_str(&unescape(&reference).ok()?);
                }
                _ => {}
            }
        }
    }

    /// The first descendant at a path such as `Owner/ID`, ignoring case.
    pub fn find(&self, path: &str) -> Option<&Self> {
        path.split('/').try_fold(self, |element, name| {
            element.children.iter().find(|child| child.name.eq_ignore_ascii_case(name))
        })
    }

    /// Empty if there is no such descendant.
    pub fn text_at(&self, path: &str) -> &str {
        self.find(path).map_or("", |element| &element.text)
    }

    pub fn to_xml(&self) -> String {
        let children: String = self.children.iter().map(Self::to_xml).collect();
        format!("<{0}>{1}{children}</{0}>", self.name, escape(self.text.as_str()))
    }
}
