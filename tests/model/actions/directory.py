"""People sign in through a real LDAP server, whose administrator removes, locks and regroups them.

After every later step of any kind, their sessions and access keys must work exactly if the model says so.
"""

from dataclasses import dataclass, field
from urllib.parse import urlencode

from harness.slapd import Slapd, group_dn, password_of, user_dn

from ..data import VAULT
from ..invariants.storage import element
from ..server import Credentials, Server, checked, describe, eventually, succeeded
from ..world import World
from .registry import action

GROUP = "staff"


@dataclass
class Person:
    name: str
    is_member: bool = True
    state: str = "active"
    keys: list[Credentials] = field(default_factory=list)
    # Each is valid only at the site that issued it.
    sessions: dict[Server, Credentials] = field(default_factory=dict)
    # These must never work again.
    revoked: list[Credentials] = field(default_factory=list)


@dataclass
class Directory:
    """The model, which is also an invariant."""

    world: World
    slapd: Slapd
    people: list[Person]
    is_mapped: bool = True

    def admits(self, person: Person) -> bool:
        return self.is_mapped and person.is_member and person.state == "active"

    def differences(self) -> list[str]:
        found, server = [], self.world.server
        for person in self.people:
            valid = person.keys + [session for site, session in person.sessions.items() if site is server]
            for who in valid + person.revoked:
                self.world.counts["requests of directory users"] += 1
                response = server.signed("GET", f"/{VAULT}", query={"max-keys": "1"}, credentials=who)
                # A wrong clock may have ended a session.
                if succeeded(response) != (who in valid and self.admits(person)) and b"ExpiredToken" not in response.data:
                    found.append(f"{who.key} of {person.name}: {describe(response)}")
        return found

    def __call__(self) -> None:
        for difference in self.differences():
            self.world.report("directory-differs", difference)

    def wait_for_sync(self) -> None:
        """For the periodic job. The request then covers changes that show in no credentials yet."""
        checked(self.world.server.admin("PUT", "/config/ldap.sync_interval", {"value": "1s"}))
        if eventually(lambda: not self.differences()):
            checked(self.world.server.admin("POST", "/ldap/sync"))

    def sign_in(self, person: Person, is_expected: bool) -> None:
        server = self.world.server
        query = {"Action": "AssumeRoleWithLDAPIdentity", "Version": "2011-06-15",
                 "LDAPUsername": person.name, "LDAPPassword": password_of(person.name)}
        response = server.any_node().send("POST", f"/?{urlencode(query)}")
        if succeeded(response) != is_expected:
            self.world.report("directory-differs", f"the sign-in of {person.name}: {describe(response)}")
        elif is_expected:
            names = "AccessKeyId", "SecretAccessKey", "SessionToken"
            person.sessions[server] = Credentials(*(element(response.data.decode(), name) for name in names))
            key = checked(server.admin("POST", f"/users/ldap:{person.name}/keys", {})).json()
            person.keys[1:] = [Credentials(key["accessKey"], key["secretKey"])]

    def put_mapping(self) -> None:
        change = {"group": group_dn(GROUP), "attach" if self.is_mapped else "detach": ["readwrite"]}
        checked(self.world.server.admin("POST", "/ldap/policies", change))


def directory_of(world: World) -> Directory:
    for invariant in world.invariants:
        if isinstance(invariant, Directory):
            return invariant
    with world.step("add an LDAP directory, and sign its users in"):
        world.server.is_reusable = False
        slapd = world.cleanup.enter_context(Slapd(world.server.home / "slapd"))
        directory = Directory(world, slapd, [Person("ana"), Person("bob")])
        slapd.add_group(GROUP, *(slapd.add_user(person.name) for person in directory.people))
        checked(world.server.admin("PUT", "/ldap", {"parameters": slapd.parameters()}))
        directory.put_mapping()
        for person in directory.people:
            directory.sign_in(person, True)
        world.invariants.append(directory)
    return directory


@action(1.5, is_basic=True)
def sign_in(world: World) -> None:
    directory = directory_of(world)
    person = world.pick(directory.people)
    with world.step(f"{person.name} signs in, and gets an access key"):
        directory.sign_in(person, directory.admits(person))


@action(2, is_basic=True)
def change_account(world: World) -> None:
    directory = directory_of(world)
    person, slapd = world.pick(directory.people), directory.slapd
    before, person.state = person.state, world.pick(["locked", "removed"]) if person.state == "active" else "active"
    with world.step(f"{person.name} was {before} in the directory, and is {person.state}"):
        person.revoked += person.sessions.values()
        person.sessions.clear()
        if person.state == "removed":
            slapd.delete(user_dn(person.name))
            person.revoked += person.keys
            person.keys.clear()
        elif before == "removed":
            slapd.add_user(person.name)
        else:
            slapd.replace(user_dn(person.name), pwdAccountLockedTime="000001010000Z" if person.state == "locked" else [])
        directory.wait_for_sync()


@action(1, is_basic=True)
def change_group(world: World) -> None:
    directory = directory_of(world)
    if not directory.is_mapped or world.chance(0.3):
        directory.is_mapped = not directory.is_mapped
        with world.step(f"{'attach' if directory.is_mapped else 'detach'} the LDAP group's policy"):
            directory.put_mapping()
        return
    person = world.pick(directory.people)
    person.is_member = not person.is_member
    with world.step(f"{person.name} {'joins' if person.is_member else 'leaves'} the LDAP group"):
        directory.slapd.set_members(GROUP, *(user_dn(one.name) for one in directory.people if one.is_member))
        directory.wait_for_sync()


@action(0.5, is_basic=True)
def outage(world: World) -> None:
    directory = directory_of(world)
    with world.step("the directory is down during a sign-in and a check"):
        directory.slapd.stop()
        directory.sign_in(world.pick(directory.people), False)
        if succeeded(world.server.admin("POST", "/ldap/sync")):
            world.report("directory-differs", "a check succeeded without the directory")
    directory.slapd.start()
