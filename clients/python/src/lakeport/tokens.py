"""The credentials of recipients."""

from collections.abc import Sequence
from types import NoneType
from typing import Literal

from lakeport import models
from lakeport._calls import Call, Resource, change, path
from lakeport._model import without_none

LOST_TOKEN = "list the tokens, remove the new one if it is there, since its secret is lost, and create another"


class Tokens(Resource):
    """A lifetime is a duration such as `90d`, or its end in RFC 3339. Each change has a `dry_run`."""

    def list(self, recipient: str) -> Sequence[models.Token]:
        """Returns a recipient's tokens, oldest first and without secrets."""
        return self._sender.send(Call("GET", path("recipients", recipient, "tokens"), models.TokenList)).tokens

    def list_of_share(self, share: str) -> Sequence[models.Token]:
        """Returns the tokens of a share, oldest first and without secrets."""
        return self._sender.send(Call("GET", path("shares", share, "tokens"), models.TokenList)).tokens

    def get(self, token_id: str) -> models.Token:
        """Returns a token without its secret."""
        return self._sender.send(Call("GET", path("tokens", token_id), models.Token))

    @change
    def create(
        self,
        recipient: str,
        *,
        type: Literal["bearer", "oauth", "oidc"] = "bearer",
        description: str = "",
        expires: str | None = None,
        activation_link: bool = False,
        link_expires: str | None = None,
        federation: models.Federation | None = None,
        limits: models.Limits | None = None,
        if_revision: int | None = None,
        confirm: bool = False,
    ) -> Call[models.RecipientToken]:
        """Creates a token of a recipient. Only this response has its profile, or the one-time link to it."""
        body = without_none(
            models.RecipientTokenRequest,
            type=type,
            description=description,
            expires=expires,
            activation_link=activation_link,
            link_expires=link_expires,
            federation=federation,
            limits=limits,
        )
        return Call("POST", path("recipients", recipient, "tokens"), models.RecipientToken, body, "once", confirm, if_revision, LOST_TOKEN)

    @change
    def create_for_share(
        self,
        share: str,
        *,
        description: str = "",
        expires: str | None = None,
        limits: models.Limits | None = None,
        if_revision: int | None = None,
        confirm: bool = False,
    ) -> Call[models.TokenIssued]:
        """Creates a token that reads one share, and belongs to no named recipient. Only this response has its profile."""
        body = without_none(models.TokenRequest, description=description, expires=expires, limits=limits)
        return Call("POST", path("shares", share, "tokens"), models.TokenIssued, body, "once", confirm, if_revision, LOST_TOKEN)

    @change
    def rotate(
        self,
        recipient: str,
        *,
        token_id: str | None = None,
        overlap: str | None = None,
        expires: str | None = None,
        activation_link: bool = False,
        link_expires: str | None = None,
        if_revision: int | None = None,
        confirm: bool = False,
    ) -> Call[models.RecipientToken]:
        """Replaces a token, by default the recipient's only current one.

        The old token stays valid for `overlap`, 24 hours by default. With an activation link, that begins when the link is used.
        """
        body = without_none(
            models.TokenRotation,
            token_id=token_id,
            overlap=overlap,
            expires=expires,
            activation_link=activation_link,
            link_expires=link_expires,
        )
        # The server withdraws the unused token of a response that was lost.
        return Call("POST", path("recipients", recipient, "rotate"), models.RecipientToken, body, "idempotent", confirm, if_revision)

    @change
    def update(self, token_id: str, edit: models.TokenChange, *, if_revision: int | None = None) -> Call[models.Token]:
        """Changes a token's description or limits."""
        return Call("PATCH", path("tokens", token_id), models.Token, edit, "idempotent", if_revision=if_revision)

    @change
    def remove(self, token_id: str, *, if_revision: int | None = None, confirm: bool = False) -> Call[None]:
        """Revokes a token and its file URLs."""
        return Call("DELETE", path("tokens", token_id), NoneType, None, "idempotent", confirm, if_revision)
