"""A client of the shared server, and a share whose rows depend on the recipient."""

import uuid
from collections.abc import Iterator
from typing import Any

import pyarrow as pa
import pytest
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from deltalake import write_deltalake
from lakeport import Client, models

ROWS = pa.table({"id": [1, 2, 3], "tenant": ["a", "b", "a"], "phone": ["555-0101", "555-0102", "555-0103"]})
BY_TENANT = "tenant = current_recipient('tenant')"


def unique(prefix: str) -> str:
    return f"{prefix}-{uuid.uuid4().hex[:12]}"


def share_of(table: models.TableConfig) -> models.ShareConfig:
    return models.ShareConfig(name=unique("share"), schemas=[models.SchemaConfig(name="s", tables=[table])])


def customer_of(share: models.ShareConfig, tenant: str = "a") -> models.RecipientSpec:
    return models.RecipientSpec(name=unique("customer"), shares=[share.name], properties={"tenant": [tenant]})


@pytest.fixture
def lake() -> Iterator[Client]:
    """Removes the shares and recipients that the test leaves."""
    with Client(ENDPOINT, ACCESS_KEY, SECRET_KEY) as client:
        resources: list[Any] = [client.recipients, client.shares]
        earlier = {item.id for resource in resources for item in resource.list()}
        yield client
        for resource in resources:
            for item in resource.list():
                if item.id not in earlier:
                    resource.remove(item.name, confirm=True)


@pytest.fixture
def product(bucket: str, lake: Client, storage_options: dict[str, str]) -> models.ShareConfig:
    """The configuration of a share, which does not exist yet."""
    write_deltalake(f"s3://{bucket}/t", ROWS, storage_options=storage_options)
    options = models.TableOptions(row_filter=BY_TENANT, masks={"phone": "last:2"})
    return share_of(models.TableConfig(name="t", delta=f"s3://{bucket}/t", options=options))
