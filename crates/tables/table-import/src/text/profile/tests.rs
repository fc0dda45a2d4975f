use super::*;

/// Returns every number of up to three digits on each side from a few digits, and some long or odd values.
fn texts() -> Vec<String> {
    let mut parts = vec![String::new()];
    for len in 0..3 {
        let shorter = parts.iter().filter(|part| part.len() == len);
        let longer = shorter.flat_map(|part| ['0', '1', '7'].map(|digit| format!("{part}{digit}")));
        parts.extend(Vec::from_iter(longer));
    }
    let others = [
        "45356 95356 16777216 16777217 9007199254740992 9007199254740993 9223372036854775807",
        "9223372036854775808 0.30000000000000004 0.30000000000000005 1234.567 1234.5678 1e5 1,5 inf NA x",
    ];
    let mut texts = Vec::from_iter(others.join(" ").split(' ').map(str::to_owned));
    for whole in &parts {
        texts.push(whole.clone());
        texts.extend(parts.iter().map(|fraction| format!("{whole}.{fraction}")));
    }
    texts.extend(Vec::from_iter(texts.iter().map(|text| format!("-{text}"))));
    texts
}

#[test]
fn plain_numbers_are_read_like_any_other() {
    let texts = texts();
    let plain = texts.iter().filter_map(|text| Some((text, Number::parse_plain(text)?)));
    let plain = Vec::from_iter(plain);
    assert!(plain.len() > texts.len() / 2);
    for (text, number) in plain {
        assert_eq!(Some(number), Number::parse(text, DecimalMark::Point));
    }
}

/// Most columns are short, so that an earlier example hides no difference.
#[test]
fn known_patterns_change_no_profile() {
    let texts = texts();
    let file = &"a.csv".into();
    let options = TextOptions { nulls: vec!["17".to_owned()], ..TextOptions::default() };
    let sources = [
        (Origin::Bare, Some(b',')),
        (Origin::Quoted, Some(b';')),
        (Origin::Quoted, None),
        (Origin::String, None),
        (Origin::Literal, None),
    ];
    for start in ["1", "text"] {
        let mut first = Profile::default();
        while first.tries_dates() {
            let position = Position { file, line: 1, delimiter: None };
            first.add_any(Cell { text: start, origin: Origin::Literal }, position, &options);
        }
        for (n, column) in texts.chunks(9).chain([&texts[..]]).enumerate() {
            let mut cached = first.clone();
            let mut checked = first.clone();
            for (origin, delimiter) in sources.into_iter().cycle().skip(n).take(3) {
                for (text, line) in column.iter().zip(2..) {
                    let position = Position { file, line, delimiter };
                    cached.add(Cell { text, origin }, position, &options);
                    checked.add_any(Cell { text, origin }, position, &options);
                }
            }
            cached.patterns = Patterns::default();
            assert_eq!(format!("{cached:?}"), format!("{checked:?}"));
        }
    }
}
