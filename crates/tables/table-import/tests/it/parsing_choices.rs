//! The stored form of an import's parsing choices.

use lakeport_table_import::Choices;

#[test]
fn every_field_of_the_golden_file_is_read_and_written() {
    let golden = include_str!("../data/v1/import-parsing.json").trim_end();
    let choices: Choices = serde_json::from_str(golden).unwrap();
    assert_eq!(serde_json::to_string(&choices).unwrap(), golden);
}
