"""What happens in the month, and what must hold each day."""

import csv
import io
import json
import shlex
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from harness.month.books import Books, Key
from harness.month.owner import SCHEMA, SHARE, WAREHOUSE
from harness.store import wait_for

ALERT_WITHIN_S = 60
# A change of a share or token is in effect on every node within this time.
IN_EFFECT_S = 1
NOTICE = "orders has the new column channel"
# The first day has the onboarding. Each customer reads `contacts` on one day of the week, and after each change of it.
FULL_MONTH = {
    3: "refunds",
    5: "doctor",
    6: "no_commit",
    7: "no_commit",
    9: "schema_change",
    11: "begin_rotation",
    13: "no_commit",
    14: "end_rotation",
    16: "new_column",
    18: "refunds",
    20: "no_commit",
    22: "erasure",
    24: "offboarding",
    26: "node_crash",
    27: "no_commit",
    29: "refunds",
    30: "ordinary_day",
}
SHORT_MONTH = dict(
    enumerate(["no_commit", "schema_change", "begin_rotation", "end_rotation", "new_column", "erasure", "offboarding", "node_crash"], 2)
)


@dataclass
class Site:
    """Where the month takes place. `owner`, `customers` and `prometheus` may be proxies of objects on other hosts."""

    owner: Any
    customers: Any
    prometheus: Any
    alias: str
    # Runs `lakeport` with these arguments, and returns its output.
    cli: Callable[..., str]
    kill_node: Callable[[], None]
    restart_node: Callable[[], None]
    # That node's `instance` in Prometheus.
    instance: str
    n_nodes: int


def flat(counts: dict[str, dict[str, int]]) -> dict[tuple[str, str], int]:
    """The form in which a failed comparison names the customer and the figure."""
    return {(name, figure): count for name, figures in counts.items() for figure, count in figures.items()}


class Month:
    def __init__(self, site: Site, n_customers: int) -> None:
        self.site, self.owner, self.customers = site, site.owner, site.customers
        self.active = [f"customer{n:02}" for n in range(1, n_customers + 1)]
        # The last has no part in any event.
        self.rotating, self.erasing, self.leaving, *_, _ = self.active
        self.books = Books(self.active, seed=1)
        self.day = 1
        self.began = datetime.now(UTC).date()
        self.link = ""
        self.final_orders: dict[str, Counter[Key]] = {}
        self.seconds_to_alert: dict[str, int] = {}

    def run(self, calendar: dict[int, str]) -> None:
        self.onboarding()
        for self.day in range(2, max(calendar) + 1):
            started = time.monotonic()
            event = calendar.get(self.day, "ordinary_day")
            getattr(self, event)()
            print(f"day {self.day}: {event}, {time.monotonic() - started:.1f} s", flush=True)
        assert self.customers.copies() == {name: self.books.orders_of(name) for name in self.active} | self.final_orders
        assert self.customers.reloads() == {self.erasing: 1}
        self.check_usage(is_complete=False)

    # The routine

    def commit(self) -> None:
        """About two thirds of the customers have new orders. The tables keep getting rows of a customer who has left."""
        names = list(self.books.people)
        self.owner.append(self.books.new_orders(self.day, self.books.random.sample(names, len(names) * 2 // 3)))

    def load(self) -> None:
        for n, name in enumerate(self.active):
            found = self.customers.load_orders(name)
            assert found == self.books.orders_of(name), f"day {self.day}: the orders of {name} are {found}"
            if n % 7 == self.day % 7:
                self.load_contacts([name])

    def load_contacts(self, names: list[str]) -> None:
        for name in names:
            found = self.customers.load_contacts(name)
            assert found == self.books.contacts_of(name), f"day {self.day}: the contacts of {name} are {found}"

    def status_of(self, name: str, table: str = "") -> dict[str, Any]:
        code, status = self.customers.status(self.customers.profile(name), table)
        assert code == 200, status
        return dict(status)

    @contextmanager
    def raising(self, alert: str, **labels: str) -> Iterator[None]:
        """The block causes an outage. The alert must be silent before it, and fire within a minute of its start."""
        assert not self.site.prometheus.alerts(alert), f"{alert} is raised without a cause"
        started = time.monotonic()
        yield
        self.site.prometheus.wait_firing(alert, ALERT_WITHIN_S - (time.monotonic() - started), **labels)
        self.seconds_to_alert[alert] = round(time.monotonic() - started)

    def check_usage(self, *, is_complete: bool) -> None:
        """After a crash the report must say that it may be incomplete, although no request was running."""
        report, text = self.owner.usage(self.began)
        ledger = self.customers.counts()
        assert (report.complete, {warning.kind for warning in report.warnings}) == (is_complete, set() if is_complete else {"crashed"})
        reported = {row.recipient: row.counts.model_dump(by_alias=True) for row in report.recipients}
        assert flat(reported) == flat(ledger)
        assert {row.recipient for row in report.recipients if row.removed} == self.final_orders.keys()
        total = report.total.model_dump(by_alias=True)
        assert total == {figure: sum(counts[figure] for counts in ledger.values()) for figure in total}
        exported = {name: dict.fromkeys(total, 0) for name in ledger}
        for line in csv.DictReader(io.StringIO(text)):
            if line["line"] == "usage":
                for figure in total:
                    exported[line["recipient"]][figure] += int(line[figure])
        assert flat(exported) == flat(ledger)

    # The days

    def onboarding(self) -> None:
        self.site.cli("table", "warehouse", "create", f"{self.site.alias}/{WAREHOUSE}")
        self.owner.create_tables(self.books.new_orders(self.day, self.active), self.books.contacts)
        self.owner.share()
        for name in self.active:
            self.customers.activate(name, self.owner.onboard(name))
        self.load()

    def ordinary_day(self) -> None:
        self.commit()
        self.load()

    def no_commit(self) -> None:
        self.load()

    def refunds(self) -> None:
        self.owner.refund(self.books.refund(len(self.active) // 2))
        self.ordinary_day()

    def doctor(self) -> None:
        """The owner looks at the share as a customer, which is not that customer's usage."""
        self.site.cli("share", "doctor", f"{self.site.alias}/{SHARE}", "--recipient", self.active[-1])
        assert self.owner.preview(self.active[-1]) > 0
        self.ordinary_day()

    def schema_change(self) -> None:
        """Renaming a masked column closes `contacts`. The alert must not depend on a customer's failed request."""
        with self.raising("LakeportSharedTableClosed", share=SHARE):
            self.owner.rename_contacts_column("phone", "mobile")
        self.books.phone_column = "mobile"
        assert self.customers.load_contacts(self.active[-1]) == 400
        assert self.customers.load_orders(self.active[-1]) == self.books.orders_of(self.active[-1])
        assert [(table["name"], table["state"]) for table in self.status_of(self.active[-1])["tables"]] == [("contacts", "closed")]
        state = self.owner.table_states()["contacts"]
        assert state.state == "closed"
        program, *words = shlex.split(state.conditions[0].remedies[0].command.replace("ALIAS", self.site.alias))
        assert program == "lakeport"
        self.site.cli(*words)
        self.load_contacts(self.active)
        self.ordinary_day()
        self.site.prometheus.wait_silent("LakeportSharedTableClosed", ALERT_WITHIN_S)

    def begin_rotation(self) -> None:
        """One customer gets a link, and goes on with its old token for longer than the overlap. Another's token has leaked."""
        self.link = self.owner.rotate_by_link(self.rotating, "1s")
        leaked = self.customers.profile(self.leaving)
        self.customers.install(self.leaving, self.owner.rotate_at_once(self.leaving))
        time.sleep(IN_EFFECT_S)
        assert self.customers.status(leaked)[0] == 401
        self.ordinary_day()

    def end_rotation(self) -> None:
        self.status_of(self.rotating)
        old = self.customers.profile(self.rotating)
        self.customers.activate(self.rotating, self.link)
        self.ordinary_day()
        wait_for(lambda: self.customers.status(old)[0] == 401, "the overlap ends")

    def new_column(self) -> None:
        def sees_the_column() -> bool:
            return [change["added"] for change in self.status_of(self.active[-1], "orders")["columnChanges"]] == [["channel"]]

        self.owner.announce(NOTICE)
        self.books.has_channel = True
        self.ordinary_day()
        wait_for(sees_the_column, "a customer sees the new column")
        assert {self.status_of(name)["notice"]["text"] for name in self.active} == {NOTICE}
        assert self.owner.table_states()["orders"].state == "changed"

    def erasure(self) -> None:
        """Nobody has read the day's commits when the rows are erased. Only the person's customer must reload."""
        self.commit()
        self.owner.delete(self.books.forget(self.erasing))
        erase = ("table", "erase-deleted", f"{self.site.alias}/{WAREHOUSE}", "--recursive", "--json")
        plans = [json.loads(line) for line in self.site.cli(*erase, "--dry-run").splitlines()]
        readers = [reader for plan in plans for reader in plan.get("readers", ()) if reader["table"] == f"{SCHEMA}/orders"]
        stopped = {reader.get("recipient"): reader["outcome"] for reader in readers if reader["outcome"] != "continues"}
        assert (len(plans), stopped) == (2, {self.erasing: "mustReload"}), plans
        self.site.cli(*erase, "--yes")
        self.load()
        self.load_contacts([self.erasing, self.active[-1]])

    def offboarding(self) -> None:
        self.final_orders[self.leaving] = self.books.orders_of(self.leaving)
        assert self.owner.offboard(self.leaving) == [f"recipient {self.leaving}"]
        self.active.remove(self.leaving)
        self.ordinary_day()
        assert (self.customers.load_orders(self.leaving), self.customers.load_contacts(self.leaving)) == (401, 401)

    def node_crash(self) -> None:
        """With several nodes, the day's commit and loads take place while one is down."""
        self.check_usage(is_complete=True)
        with self.raising("LakeportNodeDown", instance=self.site.instance):
            self.site.kill_node()
        if self.site.n_nodes > 1:
            self.ordinary_day()
        self.site.restart_node()
        self.ordinary_day()
        self.site.prometheus.wait_silent("LakeportNodeDown", ALERT_WITHIN_S)
