"""A seeded model-based test of the rule that protection follows the data. See docs/testing.md."""
