"""A partner that loads each shared table once, and from then on only its changes."""

from collections import Counter
from typing import Any

import delta_sharing

from harness.pilot.writers import Row

SIGNS = {"insert": 1, "update_postimage": 1, "update_preimage": -1, "delete": -1}


def rows_of(frame: Any) -> list[Row]:
    return list(zip(frame["id"].tolist(), frame["text"].tolist(), strict=True))


class Partner:
    def __init__(self, profile: str) -> None:
        tables = delta_sharing.SharingClient(profile).list_all_tables()
        self.urls = {table.name: f"{profile}#{table.share}.{table.schema}.{table.name}" for table in tables}
        self.versions: dict[str, int] = {}
        self.copies: dict[str, Counter[Row]] = {}
        for name, url in self.urls.items():
            self.versions[name] = delta_sharing.get_table_version(url)
            self.copies[name] = Counter(rows_of(delta_sharing.load_as_pandas(url, version=self.versions[name])))
        self.follow()

    def follow(self) -> dict[str, int]:
        """Applies the new changes, and returns the versions that it has reached."""
        for name, url in self.urls.items():
            latest, copy = delta_sharing.get_table_version(url), self.copies[name]
            changes = delta_sharing.load_table_changes_as_pandas(url, starting_version=self.versions[name] + 1)
            latest = max([latest, *changes["_commit_version"].tolist()])
            for kind, row in zip(changes["_change_type"], rows_of(changes), strict=True):
                copy[row] += SIGNS[kind]
            wrong = {row: count for row, count in copy.items() if count not in (0, 1)}
            assert not wrong, f"{name}: versions {self.versions[name] + 1} to {latest} repeat or miss changes of {wrong}"
            self.versions[name] = latest
        return self.versions

    def rows(self) -> dict[str, list[Row]]:
        return {name: sorted(copy.elements()) for name, copy in self.copies.items()}
