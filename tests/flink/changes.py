"""What Flink is given to write, and a model of the result that knows nothing of Iceberg."""

import random
from pathlib import Path

N_KEYS = 20_000
N_HOT_KEYS = 8

# A key with its new payload, which is empty for a delete.
Batch = list[tuple[int, str]]
# The rows of a commit's change feed, sorted: `insert` or `delete`, the key and the payload.
Feed = list[tuple[str, int, str]]


class Changes:
    """One batch for each checkpoint. The first loads the table, and the others keep its size about the same."""

    def __init__(self, n_checkpoints: int, seed: int) -> None:
        self.random = random.Random(seed)
        self.batches = [[self.upsert(key) for key in range(N_KEYS)], *(self.batch(n) for n in range(1, n_checkpoints))]

    def upsert(self, key: int) -> tuple[int, str]:
        return key, self.random.randbytes(24).hex()

    def batch(self, number: int) -> Batch:
        """Replaces the last checkpoint's rows and a few old ones. Changing a key twice makes Flink delete by position."""
        old = self.random.randrange(N_HOT_KEYS, N_KEYS - 3)
        keys = [*range(N_HOT_KEYS), *(range(old, old + 3) if number % 2 else ())]
        keys += self.random.sample(keys, 2 if number % 5 == 0 else 0)
        return [(key, "") if key and self.random.random() < 0.1 else self.upsert(key) for key in keys]

    def write(self, file: Path) -> None:
        file.write_text("".join(" ".join(f"{key}={payload}" for key, payload in batch) + "\n" for batch in self.batches))

    def rows(self, n_checkpoints: int) -> Batch:
        latest = dict(change for batch in self.batches[:n_checkpoints] for change in batch)
        return sorted((key, payload) for key, payload in latest.items() if payload)

    def feeds(self) -> list[Feed]:
        rows: dict[int, str] = {}
        feeds = []
        for batch in map(dict, self.batches):
            deletes = [("delete", key, rows[key]) for key in batch if rows.get(key)]
            feeds.append(sorted(deletes + [("insert", key, payload) for key, payload in batch.items() if payload]))
            rows |= batch
        return feeds
