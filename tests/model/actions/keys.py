"""An administrator limits access keys by policies, and their holders get temporary credentials."""

from typing import Any

from ..invariants.storage import element
from ..server import Credentials, Server, checked
from ..world import LimitedKey, World
from .registry import action


def draw_policy(world: World, key: LimitedKey) -> tuple[str, dict[str, Any]]:
    """Gives the model's key one table's folder, or all but that. Returns a description and the document."""
    table = world.pick(world.live())
    folder, is_only = f"{table.bucket.name}/{table.folder or table.path}/", world.chance(0.5)
    key.allowed, key.denied = (folder, None) if is_only else ("", folder)
    statements = [{"Effect": effect, "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{prefix}*"}
                  for effect, prefix in (("Allow", key.allowed), ("Deny", key.denied)) if prefix is not None]
    return f"{'only' if is_only else 'all but'} the folder of {table}", {"Statement": statements}


@action(2)
def limit_key(world: World) -> None:
    """Creates a key with a session, or changes one. Its session must follow."""
    server = world.server
    if not world.keys or (len(world.keys) < 2 and world.chance(0.3)):
        create_key(world)
        return
    key = world.pick(world.keys)
    name = key.credentials[0].key
    if not key.is_enabled or world.chance(0.2):
        key.is_enabled = not key.is_enabled
        with world.step(f"{'enable' if key.is_enabled else 'disable'} {name}"):
            world.accepted(server.admin("PUT", f"/keys/{name}/status", {"enabled": key.is_enabled}))
        return
    description, policy = draw_policy(world, key)
    with world.step(f"let {name} read {description}"):
        world.accepted(server.admin("PUT", f"/keys/{name}/policy", policy))


def create_key(world: World) -> None:
    server, owner, own = world.server, world.pick(["root", "ann"]), Credentials(f"key{len(world.keys)}", "a-long-secret")
    key = LimitedKey([own])
    description, policy = draw_policy(world, key)
    with world.step(f"create {own.key} of {owner}, which may read {description}"):
        checked(server.admin("PUT", "/users/ann", {"policies": ["readwrite"], "enabled": True}))
        checked(server.admin("POST", f"/users/{owner}/keys", {"accessKey": own.key, "secretKey": own.secret, "policy": policy}))
        key.credentials.append(new_session(server, own))
        world.keys.append(key)


def new_session(server: Server, key: Credentials) -> Credentials:
    form = {"content-type": "application/x-www-form-urlencoded"}
    made = checked(server.signed("POST", "/", b"Action=AssumeRole&Version=2011-06-15", headers=form, credentials=key, service="sts"))
    return Credentials(*(element(made.data.decode(), name) for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")))
