"""An access key and its sessions read exactly the objects that the key's policy allows."""

from ..server import succeeded
from ..world import LimitedKey, World


class Keys:
    """An object with markers is tried when it is new, when the key has changed, and in each epoch."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.checked: dict[tuple[int, str], object] = {}

    def check(self) -> None:
        world = self.world
        for n, key in enumerate(world.keys):
            for (bucket, name), stored in world.objects.items():
                path, state = f"{bucket}/{name}", (world.epoch, stored.etag, key.allowed, key.denied, key.is_enabled)
                if stored.markers and self.checked.get((n, path)) != state:
                    self.checked[n, path] = state
                    self.read(key, path)

    def read(self, key: LimitedKey, path: str) -> None:
        world = self.world
        may = key.is_enabled and path.startswith(key.allowed) and not (key.denied and path.startswith(key.denied))
        for credentials in key.credentials:
            world.counts["reads with limited keys"] += 1
            response = world.server.signed("GET", f"/{path}", credentials=credentials)
            detail = f"{'a session of ' if credentials.token else ''}{key.credentials[0].key}: {path}"
            if succeeded(response) and not may:
                world.report("key-policy-bypassed", detail)
            # A job may have deleted the object, and a wrong clock may have ended the session.
            elif may and not succeeded(response) and response.status != 404 and b"ExpiredToken" not in response.data:
                world.report("key-refused", detail)
