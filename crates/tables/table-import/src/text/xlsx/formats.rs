//! What a cell's number format says about its value. Formats are classified, not rendered.

/// Excel's own limit for the code of a format.
const CODE_CHARS_MAX: usize = 255;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Format {
    General,
    /// The same quantity, perhaps rounded or grouped. `unit` is a currency, `%` or a word, and may be empty.
    Quantity {
        unit: String,
    },
    /// An integer with leading zeros up to this many digits.
    Padded(usize),
    /// Something else than the number: a code such as `000-00-0000`, thousands, or a word.
    Disguise,
    /// `;;;` shows nothing.
    Blank {
        hides_text: bool,
    },
    Date,
    Time,
    /// It depends on the language of the spreadsheet program.
    DateOrTime,
    Duration,
}

/// The part of a format for one range of numbers.
#[derive(Default)]
struct Section {
    /// Placeholders in lower case, and `'` for each character that is shown as it is.
    symbols: String,
    literals: String,
    is_elapsed: bool,
}

impl Format {
    /// A format that workbooks name only by number, including the East Asian and Thai ones.
    pub(super) fn built_in(id: u32) -> Self {
        match id {
            0 | 49 => Self::General,
            1 => Self::Padded(1),
            9 | 10 | 67 | 68 => Self::Quantity { unit: "%".to_owned() },
            14..=17 | 22 | 27..=31 | 36 | 50 | 51 | 54 | 57 | 58 | 71..=74 | 77 | 81 => Self::Date,
            18..=21 | 32 | 33 | 45 | 47 | 75 | 76 | 78 | 80 => Self::Time,
            34 | 35 | 52 | 53 | 55 | 56 => Self::DateOrTime,
            46 | 79 => Self::Duration,
            _ => Self::Quantity { unit: String::new() },
        }
    }

    pub(super) fn parse(code: &str) -> Self {
        if matches!(code, "" | "@") || code.eq_ignore_ascii_case("general") {
            return Self::General;
        }
        let mut chars = code.chars().take(CODE_CHARS_MAX);
        let first = Section::read(&mut chars).format();
        // With a condition, the later sections are for positive numbers too.
        let has_condition = ["[<", "[>", "[="].iter().any(|start| code.contains(start));
        let rest = [(); 2].map(|()| Section::read(&mut chars).format());
        let is_blank = |format: &Self| matches!(format, Self::Blank { .. });
        match first {
            Self::Blank { .. } if rest.iter().all(is_blank) && code.contains([';', '"']) => {
                Self::Blank { hides_text: code.matches(';').count() == 3 && !code.contains('@') }
            }
            // Such as `[=0]"";yyyy-mm-dd`.
            Self::Blank { .. } | Self::Disguise if has_condition && rest[0] == Self::Date => {
                Self::Date
            }
            Self::Blank { .. } => Self::Disguise,
            Self::Padded(2..) if has_condition => Self::Disguise,
            Self::Padded(_) | Self::Quantity { .. }
                if has_condition && rest.contains(&Self::Disguise) =>
            {
                Self::Disguise
            }
            first => first,
        }
    }
}

impl Section {
    fn read(chars: &mut impl Iterator<Item = char>) -> Self {
        let mut section = Self::default();
        while let Some(c) = chars.next().filter(|c| *c != ';') {
            let literal: String = match c {
                '"' => chars.by_ref().take_while(|c| *c != '"').collect(),
                '\\' => chars.by_ref().take(1).collect(),
                // Space as wide as the next character, or filled with it.
                '_' | '*' => {
                    chars.next();
                    continue;
                }
                '[' => {
                    let inner: String = chars.by_ref().take_while(|c| *c != ']').collect();
                    section.is_elapsed |=
                        !inner.is_empty() && inner.chars().all(|c| "hmsHMS".contains(c));
                    let currency = inner.strip_prefix('$').and_then(|rest| rest.split('-').next());
                    currency.unwrap_or_default().to_owned()
                }
                _ if c.is_ascii_alphabetic() || "0#?.,/@".contains(c) => {
                    section.symbols.push(c.to_ascii_lowercase());
                    continue;
                }
                _ => c.to_string(),
            };
            section.symbols.extend(literal.chars().map(|_| '\''));
            section.literals.push_str(&literal);
        }
        section
    }

    fn format(&self) -> Format {
        let symbols = self.symbols.replace("general", "#").replace('@', "#");
        let is_digit = |c: char| "0#?".contains(c);
        // Only the fraction of a second has digits in a time.
        let may_be_moment = !symbols.contains(is_digit)
            || symbols.contains("s.0")
            || symbols.contains("s,0")
            || symbols.contains("yy");
        if self.is_elapsed {
            return Format::Duration;
        } else if may_be_moment && symbols.contains(['y', 'd', 'm', 'h', 's']) {
            let is_time = symbols.contains(['h', 's']) && !symbols.contains(['y', 'd']);
            return if is_time { Format::Time } else { Format::Date };
        }
        let (Some(start), Some(end)) = (symbols.find(is_digit), symbols.rfind(is_digit)) else {
            let is_blank = self.literals.trim().is_empty() && symbols.chars().all(|c| c == '\'');
            return if is_blank { Format::Blank { hides_text: false } } else { Format::Disguise };
        };
        let digits = &symbols[start..=end];
        let is_padded = digits.starts_with("00") && !symbols[..start].ends_with('.');
        let is_scaled = symbols[end + 1..].starts_with(',') || digits.contains(",.");
        // Fractions and exponents have signs between their digits, and `# ##0` groups thousands.
        let is_grouped = digits.starts_with('#') && digits.contains("'##0");
        let is_code = digits.contains('\'') && !digits.contains(['e', '/']) && !is_grouped;
        let unit = self.literals.trim_matches(|c: char| c.is_whitespace() || "+-(),".contains(c));
        let adds_digits = unit.starts_with(|c: char| c.is_ascii_digit());
        if symbols.chars().all(|c| c == '0') {
            Format::Padded(digits.len())
        } else if is_padded || is_scaled || is_code || adds_digits {
            Format::Disguise
        } else {
            Format::Quantity { unit: unit.to_owned() }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes() {
        let quantity = |unit: &str| Format::Quantity { unit: unit.to_owned() };
        for (expected, codes) in [
            (Format::General, &["", "GENERAL", "@"][..]),
            (
                quantity(""),
                &["0.0", ".00", "#,##0.00;[Red]-#,##0.00", "0.0E+00", "# ?/?", r"#\ ##0"],
            ),
            (
                quantity("$"),
                &[r#"_("$"* #,##0_);_("$"* \(#,##0\);_("$"* "-"_);_(@_)"#, "[$$-409]0"],
            ),
            (quantity("days"), &[r#"0 "days""#, r#"General" days""#]),
            (Format::Padded(5), &["00000", "[Blue]00000;@"]),
            (
                Format::Disguise,
                &[
                    "000-00-0000",
                    "(###) ###-####",
                    r#""A"000"#,
                    "0.0,,",
                    r#""Yes";;"No""#,
                    r"\0#",
                    ";0",
                    "[",
                ],
            ),
            (Format::Blank { hides_text: false }, &[";;", r#""""#]),
            (
                Format::Date,
                &["mmm", r#""Due "d.m.yyyy"#, "[$-411]ge.m.d", "yyyy-mm-dd hh:mm:ss.000"],
            ),
            (Format::Time, &["h:mm AM/PM", "mm:ss.0"]),
            (Format::Duration, &["[h]:mm", "[SS]"]),
        ] {
            for code in codes {
                assert_eq!(Format::parse(code), expected, "{code}");
            }
        }
    }
}
