"""When a rotation's overlap begins, and what its repeats may do."""

import secrets
from datetime import UTC, datetime, timedelta

import pytest
import requests
from harness.recipient_tools import bearer, call, exchange
from harness.sites import add_standby, replication
from harness.store import wait_for
from protection.test_restore_replay import SOURCES, back_up
from replication.test_replicated_access import barrier, pause

KINDS = pytest.mark.parametrize("kind", ["bearer", "oauth"])


def works(profile, store=None):
    """Whether a profile authenticates, at its own endpoint or at another store."""
    if "clientSecret" in profile:
        return exchange(profile).ok
    return call(f"{store.endpoint}/_delta-sharing/v1/shares" if store else f"{profile['endpoint']}/shares", bearer(profile)).ok


def fetch(link, key=None):
    return requests.post(link, headers={"Idempotency-Key": key} if key else {}, timeout=60)


class Customer:
    """A recipient with one token."""

    def __init__(self, cli_json, *flags):
        self.cli, self.path = cli_json, f"it/rotating-{secrets.token_hex(4)}"
        self.cli("recipient", "create", self.path)
        self.first = self.cli("recipient", "token", "create", self.path, *flags)[0]
        self.id, self.profile = self.first["tokenId"], self.first.get("profile")

    def rotate(self, *flags):
        return self.cli("recipient", "token", "rotate", self.path, *flags)[0]

    def tokens(self):
        return {token["tokenId"]: token for token in self.cli("recipient", "token", "list", self.path)}

    def end(self):
        """The expiry of the first token."""
        text = self.tokens()[self.id].get("expiresAt")
        return text and datetime.fromisoformat(text)


@pytest.fixture
def customer(cli):
    made = []

    def make(*flags):
        made.append(Customer(cli.json, *flags))
        return made[-1]

    yield make
    for one in made:
        cli("recipient", "remove", one.path)


@pytest.mark.ci
@KINDS
def test_the_overlap_begins_when_the_link_is_used(cli, customer, kind):
    acme = customer("--type", kind, "--expires", "90d")
    own_end = acme.end()
    rotated = acme.rotate("--activation-link", "--overlap", "2h")
    assert rotated["replaced"]["pendingOverlap"] == "2h" and rotated["replaced"]["expiresAt"] > rotated["linkExpiresAt"]
    assert requests.get(rotated["activationUrl"], timeout=60).ok
    assert acme.end() == own_end and "rotation pending" in cli("recipient", "token", "list", acme.path)

    before = datetime.now(UTC).replace(microsecond=0)
    new = fetch(rotated["activationUrl"]).json()
    assert before <= acme.end() - timedelta(hours=2) <= datetime.now(UTC)
    assert "pendingOverlap" not in acme.tokens()[acme.id] and works(acme.profile) and works(new)


@KINDS
def test_an_overlap_lengthens_nothing_and_none_ends_the_token_at_once(cli, customer, kind):
    brief = customer("--type", kind, "--expires", "2h")
    own_end = brief.end()
    link = brief.rotate("--activation-link", "--overlap", "7d")["activationUrl"]
    assert brief.tokens()[brief.id]["expiresSoon"]
    assert fetch(link).ok and brief.end() == own_end and not brief.tokens()[brief.id]["expiresSoon"]

    # The leak is noticed while a routine rotation waits for its link.
    leaked = customer("--type", kind)
    access, routine = bearer(leaked.profile), leaked.rotate("--activation-link")
    urgent = leaked.rotate("--activation-link", "--overlap", "0")
    assert not works(leaked.profile) and call(f"{leaked.profile['endpoint']}/shares", access).status_code == 401
    assert fetch(routine["activationUrl"]).status_code == 404
    last = leaked.rotate("--activation-link", "--overlap", "7d")
    assert last["superseded"] == urgent["tokenId"] and not works(leaked.profile)
    cli("recipient", "token", "remove", leaked.path, last["tokenId"])
    assert not works(leaked.profile)


def test_a_link_that_expires_or_is_removed_leaves_the_old_token_alone(cli, customer):
    acme = customer()
    link = acme.rotate("--activation-link", "--link-expires", "1s", "--overlap", "1s")["activationUrl"]
    wait_for(lambda: requests.get(link, timeout=60).status_code == 410, "the link expires")
    assert acme.end() is None and cli.json("recipient", "info", acme.path)[0]["problems"] == ["link expired"]
    again = acme.rotate("--activation-link")
    assert set(acme.tokens()) == {acme.id, again["tokenId"]}
    cli("recipient", "token", "remove", acme.path, again["tokenId"])
    assert not {"replacedBy", "pendingOverlap", "expiresAt"} & set(acme.tokens()[acme.id]) and works(acme.profile)
    assert acme.rotate()["replaced"]["tokenId"] == acme.id


@KINDS
def test_the_owner_repeats_a_rotation_until_its_token_is_used(cli, customer, kind):
    acme = customer("--type", kind, "--expires", "90d")
    lost = acme.rotate("--overlap", "1h")
    end = acme.end()
    for flags in [], [acme.id]:
        repeat = acme.rotate(*flags, "--overlap", "7d")
        assert repeat["superseded"] == lost["tokenId"] and repeat["expiresAt"] >= lost["expiresAt"]
        assert set(acme.tokens()) == {acme.id, repeat["tokenId"]} and acme.end() == end and not works(lost["profile"])
        lost = repeat

    assert works(repeat["profile"])
    assert "already rotated" in cli.run("recipient", "token", "rotate", acme.path, acme.id).stderr
    following = acme.rotate()
    assert following["replaced"]["tokenId"] == repeat["tokenId"] and "superseded" not in following and works(repeat["profile"])


def test_a_downloaded_or_named_token_is_rotated_and_not_withdrawn(customer):
    acme = customer()
    downloaded = fetch(acme.rotate("--activation-link")["activationUrl"]).json()
    second = acme.rotate()
    third = acme.rotate(second["tokenId"])
    assert all(map(works, [acme.profile, downloaded, second["profile"], third["profile"]]))


@KINDS
def test_only_the_client_that_used_a_link_repeats_it(customer, kind):
    acme, key = customer("--type", kind), secrets.token_hex(16)
    link = acme.rotate("--activation-link")["activationUrl"]
    assert fetch(link, "guessable").status_code == 400
    profile = fetch(link, key).json()
    tokens = acme.tokens()
    assert [fetch(link, other).status_code for other in (None, secrets.token_hex(16))] == [404, 404]
    assert fetch(link, key).json() == profile and acme.tokens() == tokens
    assert works(profile) and fetch(link, key).status_code == 404

    invited = customer("--type", kind, "--activation-link").first["activationUrl"]
    assert fetch(invited, key).json() == fetch(invited, key).json() != profile


def test_a_holder_repeats_only_its_own_rotation(own_store):
    store = own_store(n_drives=1)
    store.cli("admin", "config", "set", "it", "delta_sharing.self_rotation", "*")

    def portal(profile, route, **body):
        return call(f"{store.endpoint}/_delta-sharing/portal/api/{route}", profile["bearerToken"], "POST", json=body)

    acme = Customer(store.cli_json, "--expires", "30d")
    lost = portal(acme.profile, "rotate").json()
    end, new = acme.end(), portal(acme.profile, "rotate").json()
    assert new["expirationTime"] == acme.profile["expirationTime"] and acme.end() == end and len(acme.tokens()) == 2
    assert portal(acme.profile, "end-overlap").ok and not works(lost) and works(new) and works(acme.profile)
    assert "already rotated" in portal(acme.profile, "rotate").text
    assert portal(new, "rotate", immediately=True).status_code == 400
    assert portal(new, "end-overlap").ok and portal(new, "end-overlap").ok and works(new) and not works(acme.profile)

    for flags in [], ["--activation-link"]:
        stolen = Customer(store.cli_json)
        stolen.rotate(*flags)
        assert "already rotated" in portal(stolen.profile, "rotate").text


@SOURCES
def test_a_restore_keeps_an_overlap_that_has_begun(own_store, source):
    store = own_store(n_drives=1)
    later, waiting, unused = (Customer(store.cli_json) for _ in range(3))
    links = [one.rotate("--activation-link")["activationUrl"] for one in (waiting, unused)]
    restore = back_up(store, source)
    assert fetch(links[0]).ok and fetch(later.rotate("--activation-link")["activationUrl"]).ok
    ends = [later.end(), waiting.end(), None]
    restore()
    assert [one.end() for one in (later, waiting, unused)] == ends
    assert source == "journal" or fetch(links[0]).status_code == 410
    assert fetch(links[1]).ok and unused.end()
    for one in later, waiting:
        assert works(one.rotate("--expires", "90d")["profile"])


def test_a_standby_follows_a_rotation_and_completes_it_after_a_failover(own_store):
    primary, standby = own_store(n_drives=1), own_store(n_drives=1)
    done, waiting = Customer(primary.cli_json), Customer(primary.cli_json)
    links = [one.rotate("--activation-link")["activationUrl"] for one in (done, waiting)]
    add_standby(primary, standby)
    pause(primary)
    assert fetch(links[1].replace(primary.endpoint, standby.endpoint)).status_code == 503
    new, end = fetch(links[0]).json(), done.end()
    barrier(primary, standby)
    primary.kill()
    replication(standby, "promote", "--yes")
    done.cli = waiting.cli = standby.cli_json

    # The new secret waited for data that never came.
    assert end and done.end() == end and works(done.profile, standby) and not works(new, standby)
    assert fetch(links[0].replace(primary.endpoint, standby.endpoint)).status_code == 404
    assert "--expires" in standby.cli("recipient", "token", "rotate", done.path, check=False).stderr
    assert works(done.rotate("--expires", "90d")["profile"], standby)
    assert waiting.end() is None
    assert works(fetch(links[1].replace(primary.endpoint, standby.endpoint)).json(), standby) and waiting.end()
