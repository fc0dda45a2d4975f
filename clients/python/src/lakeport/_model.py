"""The base class of the generated models, and their JSON form."""

from collections.abc import Iterator
from datetime import date
from typing import TYPE_CHECKING

from pydantic import BaseModel, ConfigDict, SecretStr


class Model(BaseModel):
    """Refuses unknown fields from a program, since a misspelt restriction would expose data. A response keeps them."""

    model_config = ConfigDict(extra="forbid", validate_by_name=True, validate_assignment=True, hide_input_in_errors=True, defer_build=True)

    # Type checkers would accept any attribute of a class with this method.
    if not TYPE_CHECKING:

        def __setattr__(self, name: str, value: object) -> None:
            """Keeps the unknown fields of a response, which pydantic drops when it validates an assignment."""
            unknown = self.__pydantic_extra__
            super().__setattr__(name, value)
            object.__setattr__(self, "__pydantic_extra__", unknown)

    def __repr_args__(self) -> Iterator[tuple[str, object]]:
        # The unknown fields of a newer server are left out, because they may be secrets.
        return ((name, getattr(self, name)) for name in given_fields(self))


def given_fields(model: Model) -> Iterator[str]:
    """Yields the fields that were set, even to None, and the default lists and maps that were filled since."""
    for name, field in type(model).model_fields.items():
        if name in model.model_fields_set or getattr(model, name) != field.default:
            yield name


def without_none[M: Model](model: type[M], **fields: object) -> M:
    """Builds a request from a method's arguments, of which None selects the server's default."""
    return model.model_validate({name: value for name, value in fields.items() if value is not None})


def to_json(value: object) -> object:
    """Returns what `json.dumps` needs to write a value for the server, with its secrets revealed.

    Only the given fields are written, because in a change an omitted field keeps its value.
    """
    match value:
        case Model():
            fields = type(value).model_fields
            return {fields[name].alias or name: to_json(getattr(value, name)) for name in given_fields(value)} | (value.model_extra or {})
        case dict():
            return {key: to_json(item) for key, item in value.items()}
        case list():
            return [to_json(item) for item in value]
        case SecretStr():
            return value.get_secret_value()
        case date():
            return value.isoformat()
        case _:
            return value
