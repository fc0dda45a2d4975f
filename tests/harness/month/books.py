"""The oracle: the rows of the owner's tables as plain lists, and what each customer may have of them. It never asks the store."""

import random
import re
from collections import Counter
from typing import Any

Row = dict[str, Any]
# A row without its nulls, so that it equals itself after a column is added.
Key = frozenset[tuple[str, Any]]
PEOPLE_PER_CUSTOMER = 3


def key(row: Row) -> Key:
    return frozenset((column, value) for column, value in row.items() if value is not None)


class Books:
    def __init__(self, customers: list[str], seed: int) -> None:
        self.random = random.Random(seed)
        self.people = {name: [f"{name}-person{n}" for n in range(PEOPLE_PER_CUSTOMER)] for name in customers}
        self.contacts = [
            {"tenant": name, "person": person, "phone": f"555-{self.random.randrange(10**7):07}"}
            for name, people in self.people.items()
            for person in people
        ]
        self.orders: list[Row] = []
        self.last_id = 0
        self.phone_column = "phone"
        self.has_channel = False

    def new_orders(self, day: int, customers: list[str]) -> list[Row]:
        """Each person of these customers orders up to three times, and the first at least once."""
        rows = []
        for name in customers:
            for n, person in enumerate(self.people[name]):
                for _ in range(self.random.randint(n == 0, 3)):
                    self.last_id += 1
                    row = {"id": self.last_id, "tenant": name, "person": person, "day": day, "cents": self.random.randrange(10**5)}
                    rows.append(row | ({"channel": self.random.choice(["web", "shop"])} if self.has_channel else {}))
        self.random.shuffle(rows)
        self.orders += rows
        return rows

    def refund(self, n_orders: int) -> list[int]:
        """Sets some amounts to 0, and returns the ids of their orders."""
        rows = self.random.sample(self.orders, n_orders)
        for row in rows:
            row["cents"] = 0
        return [row["id"] for row in rows]

    def forget(self, customer: str) -> str:
        """Deletes the customer's first person, and returns who that is."""
        person = self.people[customer].pop(0)
        self.orders = [row for row in self.orders if row["person"] != person]
        self.contacts = [row for row in self.contacts if row["person"] != person]
        return person

    def orders_of(self, customer: str) -> Counter[Key]:
        return Counter(key(row) for row in self.orders if row["tenant"] == customer)

    def contacts_of(self, customer: str) -> Counter[Key]:
        return Counter(
            key({"tenant": customer, "person": row["person"], self.phone_column: re.sub(r"\d", "n", row["phone"][:-4]) + row["phone"][-4:]})
            for row in self.contacts
            if row["tenant"] == customer
        )
