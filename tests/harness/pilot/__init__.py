"""A company's way from a pilot to production, for `tests/deployment/test_pilot.py`.

`company` has its MinIO, its catalogs and its writers, and `partner` follows the shared tables. Each runs on its own host.
"""
