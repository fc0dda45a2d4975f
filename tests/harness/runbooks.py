"""Runs the commands of an alert's runbook as the manual prints them."""

import re
from pathlib import Path
from typing import Any

PAGE = Path(__file__).parents[2] / "docs/operations/runbooks.md"
PLACEHOLDER = re.compile(r"\b[A-Z][A-Z_:]+\b")


class Runbook:
    """The section that a firing alert links to. The alert's labels fill the placeholders of their names."""

    def __init__(self, store: Any, alert: dict[str, Any]) -> None:
        self.store = store
        self.labels: dict[str, str] = alert["labels"]
        self.summary: str = alert["annotations"]["summary"]
        anchor = alert["annotations"]["runbook_url"].rpartition("#")[2]
        (section,) = [text for text in PAGE.read_text().split("\n## ") if text.lower().startswith(f"{anchor}\n")]
        self.commands: list[str] = re.findall(r"`lakeport ([^`]+)`", section)

    def run(self, words: str, *, check: bool = True, **values: object) -> Any:
        """Runs the one command that contains `words`, and confirms what it asks."""
        (command,) = [command for command in self.commands if words in command]
        known = {"alias": "it"} | self.labels | values
        arguments = [PLACEHOLDER.sub(lambda found: str(known[re.sub(":", "_", found[0].lower())]), word) for word in command.split()]
        return self.store.cli(*arguments, "--yes", check=check)

    def output(self, words: str, **values: object) -> str:
        """What a command prints about a fault, for which it may exit with an error."""
        done = self.run(words, check=False, **values)
        return str(done.stdout + done.stderr)
