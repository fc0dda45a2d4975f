"""Who a client is behind a balancer: believed from trusted proxies alone."""

import json
import socket

import pytest
from botocore.exceptions import ClientError

BUCKET = "behind"
# Buckets are listed for this network, and one is looked at over TLS only.
STATEMENTS = [
    {"Effect": "Allow", "Action": "s3:ListAllMyBuckets", "Resource": "*", "Condition": {"IpAddress": {"aws:SourceIp": "203.0.113.0/24"}}},
    {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "*", "Condition": {"Bool": {"aws:SecureTransport": "true"}}},
]


def status(call):
    try:
        return call()["ResponseMetadata"]["HTTPStatusCode"]
    except ClientError as e:
        return e.response["ResponseMetadata"]["HTTPStatusCode"]


@pytest.fixture(params=["127.0.0.1", "10.0.0.0/8"])
def store(make_store, tmp_path, request):
    """A store that takes this machine for a proxy, or others only, and a user with the policy above."""
    store = make_store(n_drives=1, args=["--trusted-proxies", request.param]).start()
    store.trusts_us = request.param.startswith("127.")
    store.s3().create_bucket(Bucket=BUCKET)
    document = tmp_path / "policy.json"
    document.write_text(json.dumps({"Version": "2012-10-17", "Statement": STATEMENTS}))
    store.cli("admin", "policy", "create", "it", "where", str(document))
    store.cli("admin", "user", "create", "it", "ann", "--policy", "where")
    key = store.cli_json("admin", "key", "create", "it", "ann")[0]
    store.user, store.password = key["accessKey"], key["secretKey"]
    return store


def client(store, **headers):
    """An S3 client whose requests get further headers on their way, as from a proxy."""
    s3 = store.s3()

    def add(request, **_):
        for name, value in headers.items():
            request.headers[name.replace("_", "-")] = value

    s3.meta.events.register("before-send.s3", add)
    return s3


@pytest.mark.ci
def test_policies_judge_the_client(store):
    for said, is_inside in [
        ("203.0.113.7", True),
        ("203.0.113.7:4711", True),
        ("198.51.100.1", False),
        # What a client says of itself stands first.
        ("203.0.113.7, 198.51.100.1", False),
        ("198.51.100.1, 203.0.113.7, 127.0.0.1", True),
        ("203.0.113.7, nonsense", False),
    ]:
        expected = 200 if is_inside and store.trusts_us else 403
        assert status(client(store, X_Forwarded_For=said).list_buckets) == expected, said
    assert status(client(store).list_buckets) == 403
    for scheme, is_secure in (("https", True), ("http", False)):
        look = lambda: client(store, X_Forwarded_Proto=scheme).head_bucket(Bucket=BUCKET)
        assert status(look) == (200 if is_secure and store.trusts_us else 403), scheme


def test_a_balancer_may_name_the_client_before_the_first_byte(store):
    """Metrics are open to this machine alone, and nobody is on it whom the balancer brings from elsewhere."""
    def ask(header):
        with socket.create_connection(("127.0.0.1", store.port), timeout=30) as connection:
            connection.sendall(header + b"GET /_lakeport/metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
            try:
                return connection.recv(12).decode()
            except ConnectionResetError:
                return ""

    second = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c" + socket.inet_aton("203.0.113.7") + socket.inet_aton("127.0.0.1") + b"\x12\x34\x23\x28"
    assert ask(b"") == "HTTP/1.1 200"
    for header in (b"PROXY TCP4 203.0.113.7 127.0.0.1 4660 9000\r\n", second):
        assert ask(header) == ("HTTP/1.1 401" if store.trusts_us else "HTTP/1.1 400"), header
    assert ask(b"PROXY TCP4 somebody\r\n") == ("" if store.trusts_us else "HTTP/1.1 400")
