"""Declarations of one share or recipient in a store that has many."""

import itertools
import uuid
from collections.abc import Iterator
from typing import Any

from model.server import checked
from runner.context import Context
from targets.figures import Figure

from breadth.meter import Probe, Request, at_two_sizes, each, repeated
from breadth.site import BUCKET, Site, expect, in_parallel

USUAL_RECIPIENTS = 500
# All recipients have this share, and every tenth has one of its own too.
COMMON, RECIPIENTS_PER_SHARE = "common", 10


def share(name: str) -> dict[str, Any]:
    return {"name": name, "schemas": [{"name": "s", "volumes": [{"name": "v", "location": f"s3://{BUCKET}/{name}"}]}]}


def recipient(name: str, tenant: str = "first") -> dict[str, Any]:
    return {"name": name, "shares": [COMMON], "properties": {"tenant": [tenant]}}


def request(site: Site, method: str, path: str, body: Any, status: int) -> Request:
    return Request(lambda: site.admin(method, path, body), lambda response: expect(response.status, status, f"{method} {path}"))


def put(site: Site, kind: str, body: dict[str, Any], status: int) -> Request:
    return request(site, "PUT", f"/{kind}/{body['name']}", body, status)


def new_name() -> str:
    return f"n{uuid.uuid4().hex[:12]}"


def add_customer(site: Site, number: int) -> None:
    spec = recipient(f"c{number}")
    if number % RECIPIENTS_PER_SHARE == 0:
        checked(put(site, "shares", share(spec["name"]), 201).send())
        spec["shares"].append(spec["name"])
    checked(put(site, "recipients", spec, 201).send())


def declaration_probes(site: Site, n_recipients: int) -> Iterator[Probe]:
    checked(put(site, "shares", share(COMMON), 201).send())
    in_parallel(lambda number: add_customer(site, number), range(n_recipients))
    tenants = map(str, itertools.count())
    yield Probe("a recipient", {
        "PUT of a new one": each(site, lambda: put(site, "recipients", recipient(new_name()), 201)),
        "its plan": repeated(site, request(site, "PUT", "/plan/recipients/new", recipient("new"), 200)),
        "PUT of a change": each(site, lambda: put(site, "recipients", recipient("c1", next(tenants)), 200)),
        "PUT without a change": repeated(site, put(site, "recipients", recipient("c2"), 200)),
        "POST of a new one": each(site, lambda: request(site, "POST", "/recipients", recipient(new_name()), 201)),
    })
    yield Probe("a share", {
        "PUT of a new one": each(site, lambda: put(site, "shares", share(new_name()), 201)),
        "PUT without a change": repeated(site, put(site, "shares", share(COMMON), 200)),
        "POST of a new one": each(site, lambda: request(site, "POST", "/shares", posted_share(new_name()), 201)),
    })


def posted_share(name: str) -> dict[str, Any]:
    return {"name": name, "schemas": [{"name": "s", "volumes": [{"name": "v", "bucket": BUCKET, "location": name}]}]}


def measure(_: Context, site: Site) -> Iterator[Figure]:
    return at_two_sizes(site, USUAL_RECIPIENTS, "recipients", declaration_probes)
