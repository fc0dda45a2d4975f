"""Every check over one history."""

import json
import sys

import history
from checks import (available, backups, calm, catalog, census, delta, endings, guard, heal, invariants, kept, lists, names, overload,
                    pipelines, refusals, register, revocation, sharing, torn, witness)

# What says most about a mistake comes first.
CHECKS = [torn, refusals, register, lists, catalog, names, delta, sharing, pipelines, invariants, revocation, kept, census, heal, guard,
          endings, backups, witness, overload, calm, available]


def findings(operations):
    """What is wrong: the check, a sentence, and the operations that show it."""
    for check in CHECKS:
        for text, shown in check.check(operations):
            yield {"check": check.__name__.removeprefix("checks."), "text": text, "shown": shown}


def show(finding):
    lines = [f"{finding['check']}: {finding['text']}", *("    " + json.dumps(o) for o in finding["shown"])]
    return "\n".join(lines)


if __name__ == "__main__":
    found = list(findings(history.read(sys.argv[1])))
    print("\n".join(map(show, found)) or "nothing is wrong")
    sys.exit(bool(found))
