"""Spark's sharing connector with version 2 profiles. `make spark-end-to-end` runs it."""

import pytest
from harness.recipient_tools import saved

from sharing.management.test_recipients import acme, issue, issuer, make_recipient, shares  # noqa: F401
from sharing.protocol import test_end_to_end

pytestmark = pytest.mark.release_only("needs Spark's sharing connector")

spark = test_end_to_end.spark


@pytest.mark.parametrize("kind", ["oauth", "oidc"])
def test_spark_reads_with_client_credentials(spark, cli, acme, shares, issue, tmp_path, kind):  # noqa: F811
    table = f"{saved(issue(acme, kind)[1], tmp_path)}#{shares[0]}.s.t"
    for response_format in "parquet", "delta":
        frame = spark.read.format("deltaSharing").option("responseFormat", response_format).load(table)
        assert sorted(frame.collect()) == [(1,), (2,), (3,)]
    cli("recipient", "suspend", acme)
    with pytest.raises(Exception, match="suspended"):
        spark.read.format("deltaSharing").load(table).collect()
