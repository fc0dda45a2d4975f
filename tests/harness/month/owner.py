"""The owner's programs: deltalake and PyIceberg write the tables, and the Python client does the sharing."""

import json
from datetime import date
from functools import cached_property
from pathlib import Path

import pyarrow as pa
from deltalake import DeltaTable, write_deltalake
from lakeport import Client, models, save_profile
from pyiceberg.catalog import Catalog, load_catalog
from pyiceberg.expressions import EqualTo

from harness.month.books import Row

SHARE, SCHEMA, WAREHOUSE = "product", "shop", "product"
ORDERS = f"s3://{WAREHOUSE}/orders"


class Owner:
    def __init__(self, endpoint: str, user: str, password: str, ca_file: str | None, folder: Path) -> None:
        self.lake = Client(endpoint, user, password, ca_file=ca_file)
        self.folder = folder
        self.s3 = {"endpoint_url": endpoint, "access_key_id": user, "secret_access_key": password, "region": "us-east-1"}
        self.s3["allow_http"] = json.dumps(endpoint.startswith("http:"))
        self.iceberg = {"uri": f"{endpoint}/_iceberg", "warehouse": WAREHOUSE, "credential": f"{user}:{password}"}

    @cached_property
    def catalog(self) -> Catalog:
        """It is loaded once the warehouse exists."""
        return load_catalog("lake", **self.iceberg)

    def create_tables(self, orders: list[Row], contacts: list[Row]) -> None:
        feed = {"delta.enableChangeDataFeed": "true"}
        write_deltalake(ORDERS, pa.Table.from_pylist(orders), configuration=feed, storage_options=self.s3)
        rows = pa.Table.from_pylist(contacts)
        self.catalog.create_namespace(SCHEMA)
        self.catalog.create_table(f"{SCHEMA}.contacts", rows.schema).append(rows)

    def append(self, orders: list[Row]) -> None:
        write_deltalake(ORDERS, pa.Table.from_pylist(orders), mode="append", schema_mode="merge", storage_options=self.s3)

    def refund(self, ids: list[int]) -> None:
        DeltaTable(ORDERS, storage_options=self.s3).update(new_values={"cents": 0}, predicate=f"id IN ({', '.join(map(str, ids))})")

    def delete(self, person: str) -> None:
        DeltaTable(ORDERS, storage_options=self.s3).delete(f"person = '{person}'")
        self.catalog.load_table(f"{SCHEMA}.contacts").delete(EqualTo("person", person))

    def rename_contacts_column(self, old: str, new: str) -> None:
        self.catalog.load_table(f"{SCHEMA}.contacts").update_schema().rename_column(old, new).commit()

    def share(self) -> None:
        contacts = models.IcebergTableRef(warehouse=WAREHOUSE, namespace=SCHEMA, table="contacts")
        tables = [
            models.TableConfig(name="orders", delta=ORDERS, options=models.TableOptions(history=True)),
            models.TableConfig(name="contacts", iceberg=contacts, options=models.TableOptions(masks={"phone": "last:4"})),
        ]
        rule = models.ShareRule(row_filter="tenant = current_recipient('tenant')")
        self.lake.shares.put(models.ShareConfig(name=SHARE, rule=rule, schemas=[models.SchemaConfig(name=SCHEMA, tables=tables)]))

    def onboard(self, customer: str) -> str:
        """Returns the activation link."""
        self.lake.recipients.put(models.RecipientSpec(name=customer, shares=[SHARE], properties={"tenant": [customer]}), if_revision=0)
        return self.lake.tokens.create(customer, expires="90d", activation_link=True).activation_url.get_secret_value()

    def rotate_by_link(self, customer: str, overlap: str) -> str:
        return self.lake.tokens.rotate(customer, overlap=overlap, activation_link=True).activation_url.get_secret_value()

    def rotate_at_once(self, customer: str) -> str:
        """Returns the new profile."""
        save_profile(self.lake.tokens.rotate(customer, overlap="0"), self.folder / "rotated.share")
        return (self.folder / "rotated.share").read_text()

    def offboard(self, customer: str) -> list[str]:
        """Returns whom the dry run said that it affects."""
        revision = self.lake.recipients.get(customer).revision
        plan = self.lake.recipients.remove.dry_run(customer, if_revision=revision)
        self.lake.recipients.remove(customer, if_revision=revision)
        return plan.affected

    def table_states(self) -> dict[str, models.TableState]:
        return {state.table: state for state in self.lake.shares.table_states(SHARE)}

    def announce(self, notice: str) -> None:
        self.lake.shares.set_notice(SHARE, notice)

    def preview(self, customer: str) -> int:
        return len(self.lake.shares.preview(SHARE, SCHEMA, "orders", recipient=customer).rows)

    def usage(self, since: date) -> tuple[models.Usage, str]:
        """Only the month's share counts, since setting up the deployment shares a table too."""
        usage = self.lake.usage
        return usage.report(share=SHARE, since=since), usage.export(share=SHARE, since=since, interval="day", by_table=True).csv
