"""Recipients and their grants."""

from collections.abc import Sequence
from types import NoneType

from lakeport import models
from lakeport._calls import Call, Resource, change, path


class Recipients(Resource):
    """Each change takes `if_revision`, the revision that the recipient must have, and has a `dry_run`."""

    def list(self) -> Sequence[models.Recipient]:
        """Returns the recipients that the caller may list, sorted by name and without their tokens."""
        return self._sender.send(Call("GET", "/recipients", models.RecipientList)).recipients

    def get(self, recipient: str) -> models.Recipient:
        """Returns a recipient with its shares, its tokens and its revision."""
        return self._sender.send(Call("GET", path("recipients", recipient), models.Recipient))

    def config(self, recipient: str) -> models.RecipientSpec:
        """Returns a recipient in the form that `put` takes."""
        return self._sender.send(Call("GET", path("recipients", recipient, "config"), models.RecipientSpec))

    @change
    def put(self, spec: models.RecipientSpec, *, if_revision: int | None = None, confirm: bool = False) -> Call[models.RecipientApplied]:
        """Creates a recipient, or gives it exactly these settings and shares. With `if_revision=0` it only creates."""
        return Call("PUT", path("recipients", spec.name), models.RecipientApplied, spec, "idempotent", confirm, if_revision)

    @change
    def update(
        self, recipient: str, edit: models.RecipientChange, *, if_revision: int | None = None, confirm: bool = False
    ) -> Call[models.Recipient]:
        """Changes the settings that the edit names. `RecipientChange(suspended=True)` refuses all requests of the recipient."""
        return Call("PATCH", path("recipients", recipient), models.Recipient, edit, "idempotent", confirm, if_revision)

    @change
    def grant(self, recipient: str, *shares: str, if_revision: int | None = None, confirm: bool = False) -> Call[models.Recipient]:
        """Lets all tokens of the recipient read these shares."""
        body = models.ShareNames(shares=[*shares])
        return Call("POST", path("recipients", recipient, "grant"), models.Recipient, body, "idempotent", confirm, if_revision)

    @change
    def revoke(self, recipient: str, *shares: str, if_revision: int | None = None, confirm: bool = False) -> Call[models.Recipient]:
        """Ends the recipient's access to these shares, also by the file URLs that it holds."""
        body = models.ShareNames(shares=[*shares])
        return Call("POST", path("recipients", recipient, "revoke"), models.Recipient, body, "idempotent", confirm, if_revision)

    @change
    def remove(self, recipient: str, *, if_revision: int | None = None, confirm: bool = False) -> Call[None]:
        """Removes a recipient with its tokens. Its usage stays in the reports."""
        return Call("DELETE", path("recipients", recipient), NoneType, None, "idempotent", confirm, if_revision)
