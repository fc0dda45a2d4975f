"""A simulated month of a data product, which its owner runs with the Python client.

`story` says what happens on which day, and compares the outcome with `books`. `owner` and `customers` are the two sides of the
store, and `remote` runs each on its own host.
"""

import pytest

pytest.register_assert_rewrite("harness.month.story")
