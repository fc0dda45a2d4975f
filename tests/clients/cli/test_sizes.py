"""A size means the same wherever it is typed."""

import pytest

pytestmark = pytest.mark.ci

CACHE = "delta_sharing.rewrite_cache_size"


def test_quotas_and_settings_take_the_same_units(own_store):
    store = own_store(n_drives=1)
    store.s3().create_bucket(Bucket="sales")
    store.cli("admin", "quota", "set", "it/sales", "1TiB")
    store.cli("admin", "config", "set", "it", CACHE, "1TiB")
    assert "1TiB" in store.cli("admin", "config", "get", "it", CACHE).stdout

    for command in ("quota", "set", "it/sales"), ("config", "set", "it", CACHE):
        for size in "1Tbit", "16384PiB":
            refused = store.cli("admin", *command, size, check=False)
            assert refused.returncode == 2 and "GiB, TiB or PiB" in refused.stderr, refused
