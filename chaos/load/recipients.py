"""How recipients ask a node: by the protocol of Delta Sharing, and for the files that an answer names."""

import json
import urllib.parse
import urllib.request

from load.clients import READ_TIMEOUT_S

SHARE = "chaos"


class Torn(Exception):
    """An answer that came to its end, and is not whole."""


def ask(node, token, path="", body=None):
    """The text and the headers of an answer; `path` is below that of all shares."""
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    request = urllib.request.Request(f"{node.endpoint}/_delta-sharing/v1/shares{path}", data=body, headers=headers)
    with urllib.request.urlopen(request, timeout=READ_TIMEOUT_S) as answer:
        return answer.read(), answer.headers


def query(node, token, table, share=SHARE):
    """The version of a table, and its files by the one value that each has."""
    text, headers = ask(node, token, f"/{share}/schemas/s/tables/{table}/query", b"{}")
    if not text.endswith(b"}\n"):
        raise Torn(f"an answer that ends with {text[-60:]!r}")
    lines = [json.loads(line) for line in text.splitlines()]
    files = {json.loads(line["file"]["stats"])["minValues"]["value"]: line["file"] for line in lines if "file" in line}
    return int(headers["Delta-Table-Version"]), files


def fetch(node, url):
    """The bytes of a file. As through a balancer: the host that was signed, and any node behind it."""
    signed = urllib.parse.urlsplit(url)
    there = signed._replace(netloc=urllib.parse.urlsplit(node.endpoint).netloc).geturl()
    request = urllib.request.Request(there, headers={"Host": signed.netloc})
    with urllib.request.urlopen(request, timeout=READ_TIMEOUT_S) as answer:
        return answer.read()
