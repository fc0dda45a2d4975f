"""What is checked after every step."""

from collections.abc import Callable

from ..world import World
from .events import Events
from .keys import Keys
from .plaintext import Plaintext
from .recipient import Recipients
from .standby import StandbyGuards
from .storage import Storage


def invariants(world: World) -> list[Callable[[], None]]:
    """In this order: recipients try the objects that `Storage` found, and their queries make the server write copies."""
    storage = Storage(world)
    return [storage.check, Keys(world).check, Recipients(world, after_reading=storage.list_objects).check,
            StandbyGuards(world).check, Events(world).check, Plaintext(world).check]
