"""Shares, with the states of their tables and their notices."""

from collections.abc import Sequence
from types import NoneType

from lakeport import models
from lakeport._calls import Call, Resource, change, path
from lakeport._model import without_none


class Shares(Resource):
    """Each change takes `if_revision`, the revision that the share must have, and has a `dry_run`."""

    def list(self) -> Sequence[models.Share]:
        """Returns the shares that the caller may list, sorted by name."""
        return self._sender.send(Call("GET", "/shares", models.ShareList)).shares

    def get(self, share: str) -> models.Share:
        """Returns a share with its tables, their states and its revision."""
        return self._sender.send(Call("GET", path("shares", share), models.Share))

    def config(self, share: str) -> models.ShareConfig:
        """Returns a share in the form that `put` takes."""
        return self._sender.send(Call("GET", path("shares", share, "config"), models.ShareConfig))

    def table_states(self, share: str) -> Sequence[models.TableState]:
        """Returns the tables that are not open or whose columns have changed, with causes and remedies. All others are open."""
        return self.get(share).table_states

    def preview(self, share: str, schema: str, table: str, *, recipient: str | None = None, rows: int = 10) -> models.TablePreview:
        """Returns the schema and the first rows of a table, as a recipient gets them. It is not counted as usage."""
        body = without_none(models.PreviewRequest, recipient=recipient, rows=rows)
        route = path("shares", share, "schemas", schema, "tables", table, "preview")
        return self._sender.send(Call("POST", route, models.TablePreview, body))

    @change
    def put(self, config: models.ShareConfig, *, if_revision: int | None = None, confirm: bool = False) -> Call[models.ShareApplied]:
        """Creates a share, or gives it exactly these tables and options. With `if_revision=0` it only creates."""
        return Call("PUT", path("shares", config.name), models.ShareApplied, config, "idempotent", confirm, if_revision)

    @change
    def update(self, share: str, edit: models.ShareChange, *, if_revision: int | None = None, confirm: bool = False) -> Call[models.Share]:
        """Changes a part of a share atomically. The `change` of a table state's remedy is such an edit."""
        return Call("PATCH", path("shares", share), models.Share, edit, "once", confirm, if_revision)

    @change
    def set_notice(self, share: str, notice: str, *, if_revision: int | None = None) -> Call[models.Share]:
        """Shows a notice to the share's recipients. An empty one removes it."""
        return Call("PATCH", path("shares", share), models.Share, models.ShareChange(notice=notice), "idempotent", if_revision=if_revision)

    @change
    def publish(self, share: str, *, if_revision: int | None = None, confirm: bool = False) -> Call[models.Share]:
        """Publishes the latest version of every table of a manually published share."""
        # A repeat could publish a commit that was made in between.
        return Call("POST", path("shares", share, "publish"), models.Share, None, "once", confirm, if_revision)

    @change
    def sync(self, share: str, *, if_revision: int | None = None) -> Call[models.Share]:
        """Looks for new and dropped tables in the share's namespaces and prefixes now."""
        return Call("POST", path("shares", share, "sync"), models.Share, None, "idempotent", if_revision=if_revision)

    @change
    def remove(self, share: str, *, if_revision: int | None = None, confirm: bool = False) -> Call[None]:
        """Removes a share with its tokens and grants."""
        return Call("DELETE", path("shares", share), NoneType, None, "idempotent", confirm, if_revision)
