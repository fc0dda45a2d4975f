//! Enums to which a newer server may add values.

/// Declares an enum that is a string in JSON. A value that this version does not know is kept as `Other`.
macro_rules! open_enum {
    ($(#[doc = $doc:literal])+ $name:ident { $(#[doc = $variant_doc:literal] $variant:ident = $text:literal,)+ }) => {
        $(#[doc = $doc])+
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum $name {
            $(#[doc = $variant_doc] $variant,)+
            /// A value of a newer server.
            Other(String),
        }

        impl $name {
            /// The value in JSON.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Other(text) => text,
                }
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                match text.as_str() {
                    $($text => Self::$variant,)+
                    _ => Self::Other(text),
                }
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.as_str().to_owned()
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }

        // The values are in the description, because clients generated from an `enum` would reject new ones.
        impl utoipa::PartialSchema for $name {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                let description = concat!(
                    $($doc,)+ " Newer servers may add values.\n",
                    $("\n- `", $text, "`:", $variant_doc,)+
                );
                utoipa::openapi::ObjectBuilder::new()
                    .schema_type(utoipa::openapi::Type::String)
                    .description(Some(description.trim()))
                    .into()
            }
        }

        impl utoipa::ToSchema for $name {}
    };
}

#[cfg(test)]
mod tests {
    use crate::NodeState;
    use serde_json::json;

    #[test]
    fn unknown_values_are_kept() {
        let new = NodeState::Other("paused".to_owned());
        for (text, state) in [("down", NodeState::Down), ("paused", new)] {
            let parsed: NodeState = serde_json::from_value(json!(text)).unwrap();
            assert_eq!(parsed, state);
            assert_eq!(json!(state), json!(text));
        }
    }
}
