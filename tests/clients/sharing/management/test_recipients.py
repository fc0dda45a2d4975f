"""Named recipients with bearer tokens, OAuth2 client credentials and their own OpenID Connect provider."""

import base64
import json
import uuid
from concurrent.futures import ThreadPoolExecutor

import boto3
import delta_sharing
import pyarrow as pa
import pytest
import requests
from botocore.config import Config
from botocore.exceptions import ClientError
from conftest import ENDPOINT
from deltalake import write_deltalake
from harness.recipient_tools import bearer, call, exchange, federated, file_url, oidc_provider, saved
from harness.store import wait_for
from identity.test_policies import allow, deny, make_user  # noqa: F401
from pyiceberg.catalog import load_catalog

SHARES = f"{ENDPOINT}/_delta-sharing/v1/shares"
KINDS = ["bearer", "oauth", "oidc"]


def unique(prefix):
    return f"{prefix}-{uuid.uuid4().hex[:8]}"


@pytest.fixture(scope="module")
def issuer():
    with oidc_provider("etl", "intern") as url:
        yield url


@pytest.fixture(scope="module")
def shares(cli, s3, storage_options):
    """Two shares of one table."""
    bucket, names = unique("recipients"), [unique("Sales"), unique("hr")]
    s3.create_bucket(Bucket=bucket)
    write_deltalake(f"s3://{bucket}/t", pa.table({"id": [1, 2, 3]}), storage_options=storage_options)
    for name in names:
        cli("table", "share", "create", f"it/{name}", "s", f"t:delta:{bucket}:t")
    yield names
    for name in names:
        cli("table", "share", "remove", f"it/{name}")


@pytest.fixture
def make_recipient(cli):
    made = []

    def make(*flags, prefix="acme"):
        made.append(f"it/{unique(prefix)}")
        cli("recipient", "create", made[-1], *flags)
        return made[-1]

    yield make
    for recipient in made:
        cli.run("recipient", "remove", recipient)


@pytest.fixture
def acme(make_recipient, shares):
    return make_recipient("--share", shares[0])


@pytest.fixture
def issue(cli, request):
    """Creates a token of some kind, and returns its ID and a complete profile."""

    def create(recipient, kind="bearer", *flags):
        if kind == "oidc":
            issuer = request.getfixturevalue("issuer")
            flags = ("--issuer", issuer, "--audience", "lakeport", "--subject", "etl", *flags)
        token = cli.json("recipient", "token", "create", recipient, "--type", kind, *flags)[0]
        return token["tokenId"], federated(token["profile"], issuer, "etl") if kind == "oidc" else token["profile"]

    return create


def listed(token):
    response = call(SHARES, token)
    return sorted(item["name"] for item in response.json().get("items", [])) if response.ok else response.status_code


@pytest.mark.ci
@pytest.mark.parametrize("kind", KINDS)
def test_the_python_client_reads_every_granted_share(cli, acme, shares, issue, tmp_path, kind):
    path = saved(issue(acme, kind)[1], tmp_path)
    assert "lastUsedAt" not in cli.json("recipient", "info", acme)[0]
    assert [share.name for share in delta_sharing.SharingClient(str(path)).list_shares()] == shares[:1]
    cli("recipient", "grant", acme, shares[1])
    for share, use_delta_format in zip(shares, [False, True], strict=True):
        assert list(delta_sharing.load_as_pandas(f"{path}#{share}.s.t", use_delta_format=use_delta_format)["id"]) == [1, 2, 3]
    info = cli.json("recipient", "info", acme)[0]
    assert (info["lastUsedFrom"], info["tokens"][0]["type"], info["shares"]) == ("127.0.0.1", kind, sorted(shares))


@pytest.mark.parametrize("kind", KINDS)
def test_restrictions_reach_everything_that_was_issued(cli, acme, shares, issue, kind):
    token_id, profile = issue(acme, kind)
    token, share = bearer(profile), shares[0]
    url = file_url(profile["endpoint"], token, share)
    table = load_catalog("shared", type="rest", uri=profile["icebergEndpoint"], warehouse=share, token=token).load_table("s.t")
    bucket, key = next(iter(table.scan().plan_files())).file.file_path.removeprefix("s3://").split("/", 1)
    keys = [table.io.properties[f"s3.{name}"] for name in ("access-key-id", "secret-access-key", "session-token")]
    vended = boto3.Session(*keys, "us-east-1").client("s3", endpoint_url=ENDPOINT, config=Config(retries={"max_attempts": 0}))

    def statuses():
        try:
            direct = vended.get_object(Bucket=bucket, Key=key)
        except ClientError as error:
            direct = error.response
        return [
            call(f"{SHARES}/{share}/schemas", token).status_code,
            call(f"{profile['icebergEndpoint']}/v1/shares/{share}/namespaces", token).status_code,
            requests.get(url, timeout=60).status_code,
            direct["ResponseMetadata"]["HTTPStatusCode"],
        ]

    for restrict, refused, undo in [
        (["suspend", acme], [403, 403, 403, 403], ["resume", acme]),
        (["update", acme, "--allow-address", "192.0.2.0/24"], [403] * 4, ["update", acme, "--allow-address", "::1,127.0.0.0/8"]),
        (["revoke", acme, share], [404, 404, 403, 400], ["grant", acme, share]),
    ]:
        cli("recipient", *restrict)
        wait_for(lambda refused=refused: statuses() == refused, f"{restrict} gives {refused}", within=5)
        cli("recipient", *undo)
        assert statuses() == [200] * 4, undo
    cli("recipient", "token", "remove", acme, token_id)
    wait_for(lambda: statuses() == [401, 401, 403, 400], "the token is refused", within=5)


@pytest.mark.parametrize("kind", ["bearer", "oauth"])
def test_rotation_keeps_the_old_secret_for_the_overlap(cli, acme, shares, issue, kind):
    old_id, old = issue(acme, kind, "--expires", "90d", "--max-concurrency", "7")
    old_token = bearer(old)
    second = cli.json("recipient", "token", "rotate", acme, "--overlap", "1h")[0]
    second_token = bearer(second["profile"])
    assert second["replaced"]["tokenId"] == old_id and second["replaced"]["expiresAt"] < second["expiresAt"]
    assert second["profile"].get("clientId") == old.get("clientId")
    assert listed(old_token) == listed(bearer(old)) == listed(second_token) == shares[:1]

    url = file_url(old["endpoint"], second_token, shares[0])
    third = cli.json("recipient", "token", "rotate", acme, "--overlap", "0")[0]
    assert (listed(second_token), requests.get(url, timeout=60).status_code) == (401, 403)
    assert listed(bearer(third["profile"])) == shares[:1]
    if kind == "oauth":
        assert "expired" in exchange(second["profile"]).json()["error_description"]
    tokens = cli.json("recipient", "token", "list", acme)
    assert [(token["expired"], token["limits"]) for token in tokens] == [(expired, {"concurrency": 7}) for expired in (False, True, False)]


def test_the_token_endpoint_refuses_what_is_not_a_client_secret(cli, acme, make_recipient, shares, issue):
    profile, other, plain = issue(acme, "oauth")[1], issue(make_recipient(), "oauth")[1], issue(acme)[1]
    for wrong in [{"clientSecret": other["clientSecret"]}, {"clientSecret": plain["bearerToken"]}, {"clientId": other["clientId"]}]:
        response = exchange(profile | wrong)
        assert (response.status_code, response.json()["error"]) == (401, "invalid_client"), wrong
    token = bearer(profile)
    for altered in [profile["clientSecret"], token[:-1], token[:20] + ("B" if token[20] == "A" else "A") + token[21:]]:
        assert listed(altered) == 401
    assert requests.post(profile["tokenEndpoint"], {"grant_type": "password"}, timeout=60).json()["error"] == "unsupported_grant_type"
    assert call(f"{ENDPOINT}/_iceberg/v1/config", token).status_code == 401

    # Iceberg clients send the credentials in the form.
    login = {"credential": f"{profile['clientId']}:{profile['clientSecret']}", "oauth2-server-uri": profile["tokenEndpoint"]}
    assert load_catalog("shared", type="rest", uri=profile["icebergEndpoint"], warehouse=shares[0], **login).list_namespaces() == [("s",)]
    cli("recipient", "suspend", acme)
    assert "suspended" in exchange(profile).json()["error_description"]


def test_federation_checks_issuer_signature_audience_and_subject(cli, acme, make_recipient, shares, issue, issuer):
    profile = issue(acme, "oidc")[1]

    def refusal(token):
        response = call(SHARES, token)
        assert response.status_code == 401
        return response.json()["message"]

    def altered(token, **changes):
        header, claims, signature = token.split(".")
        claims = json.dumps(json.loads(base64.urlsafe_b64decode(claims + "==")) | changes).encode()
        return f"{header}.{base64.urlsafe_b64encode(claims).decode().rstrip('=')}.{signature}"

    intern = bearer(federated(profile, issuer, "intern"))
    assert "audience" in refusal(bearer(federated(profile, issuer, "etl", scope="other")))
    assert "subject" in refusal(intern)
    assert "signature" in refusal(altered(intern, sub="etl"))
    assert "issuer" in refusal(altered(intern, iss=f"{issuer}/elsewhere"))

    other = make_recipient("--share", shares[1])
    create = ["recipient", "token", "create", other, "--audience", "lakeport"]
    assert "another recipient" in cli.run(*create, "--issuer", issuer, "--subject", "etl").stderr
    assert "404" in cli.run(*create, "--issuer", f"{issuer}/elsewhere", "--subject", "etl").stderr
    # It matches both clients, but the older policy keeps its own.
    cli(*create, "--issuer", issuer, "--subject-claim", "groups", "--subject", "*-team")
    assert (listed(intern), listed(bearer(profile))) == (shares[1:], shares[:1])
    shadowed = ["--issuer", issuer, "--audience", "lakeport", "--subject-claim", "groups", "--subject", "new-team"]
    assert "another recipient" in cli.run("recipient", "token", "create", acme, *shadowed).stderr


@pytest.mark.parametrize("kind", ["bearer", "oauth"])
def test_an_activation_link_works_once(cli, make_recipient, shares, kind):
    recipient = make_recipient("--share", shares[0], prefix="<b>&co")
    token = cli.json("recipient", "token", "create", recipient, "--type", kind, "--activation-link")[0]
    link = token["activationUrl"]
    assert "profile" not in token and "token" not in token
    assert listed(link.split("=")[1]) == 401
    assert requests.head(link, timeout=60).ok
    page = requests.get(link, timeout=60)
    assert "&lt;b&gt;&amp;co" in page.text and "<b>" not in page.text and page.headers["cache-control"] == "no-store"
    cli("recipient", "suspend", recipient)
    assert requests.post(link, timeout=60).status_code == 403
    cli("recipient", "resume", recipient)

    with ThreadPoolExecutor(8) as pool:
        responses = sorted(pool.map(lambda _: requests.post(link, timeout=60), range(8)), key=lambda response: response.status_code)
    assert [response.status_code for response in responses] == [200] + [404] * 7
    assert listed(bearer(responses[0].json())) == shares[:1]
    assert requests.get(link, timeout=60).status_code == 404


def test_expiry_of_links_and_warnings(cli, acme, issue):
    link = cli.json("recipient", "token", "create", acme, "--activation-link", "--link-expires", "1s")[0]["activationUrl"]
    soon, later = issue(acme, "bearer", "--expires", "2d")[0], issue(acme, "bearer", "--expires", "90d")[0]
    temporary = issue(acme, "bearer", "--expires", "15m")[0]
    for command in ["list", "it"], ["info", acme], ["token", "list", acme]:
        warnings = cli.run("recipient", *command).stderr
        assert f"token {soon} expires at" in warnings and later not in warnings and temporary not in warnings
    wait_for(lambda: requests.get(link, timeout=60).status_code == 410, "the link expires")
    assert requests.post(link, timeout=60).status_code == 410


def test_an_endpoint_per_recipient(cli, acme, shares, issue):
    own = ENDPOINT.replace("127.0.0.1", "localhost")
    cli("recipient", "update", acme, "--endpoint", own)
    profile = issue(acme, "oauth")[1]
    assert all(profile[name].startswith(own) for name in ("endpoint", "tokenEndpoint", "icebergEndpoint"))
    url = file_url(f"{ENDPOINT}/_delta-sharing/v1", bearer(profile), shares[0])
    assert url.startswith(own) and requests.get(url, timeout=60).ok
    cli("recipient", "update", acme, "--endpoint", "default")
    assert issue(acme)[1]["endpoint"].startswith(ENDPOINT)


def test_updates_change_only_what_is_named_and_bad_input_nothing(cli, acme, shares):
    cli("recipient", "update", acme, "--max-concurrency", "4", "--max-bytes-per-second", "1MB", "--allow-address", "192.0.2.1")
    cli("recipient", "update", acme, "--max-concurrency", "default", "--max-requests-per-second", "0")
    before = cli.json("recipient", "info", acme)[0]
    assert (before["limits"], before["allowedAddresses"]) == ({"requestsPerSecond": 0, "bytesPerSecond": 10**6}, ["192.0.2.1"])
    for words in [
        ["update", acme, "--description", "x", "--allow-address", "10.0.0.0/33"],
        ["update", acme, "--endpoint", "https://example.com/path?query"],
        ["grant", acme, shares[1], "missing"],
        ["create", acme.upper().replace("IT/", "it/")],
        ["token", "create", acme, "--expires", "soon"],
        ["token", "create", acme, "--activation-link", "--link-expires", "31d"],
        ["token", "rotate", acme],
    ]:
        assert cli.run("recipient", *words).returncode != 0, words
    assert cli.json("recipient", "info", acme)[0] == before

    token = cli.json("table", "share", "token", "create", f"it/{shares[0]}", "--max-concurrency", "2")[0]["tokenId"]
    changed = cli.json("table", "share", "token", "update", "it", token, "--max-requests-per-second", "5")[0]
    assert changed["limits"] == {"concurrency": 2, "requestsPerSecond": 5}


def test_an_administrator_of_named_shares_reaches_no_other(cli, make_user, make_recipient, shares, issue, tmp_path):  # noqa: F811
    sales, hr = shares
    arn, reader = "arn:lakeport:sharing:::", allow("s3:GetObject", "s3:ListBucket")
    user = make_user(reader, allow("admin:DeltaSharing*", resource=[f"{arn}share/SALES-*", f"{arn}recipient/partner-*"]))
    own, mixed, foreign = (make_recipient("--share", sales, prefix=prefix) for prefix in ("partner", "partner", "acme"))
    cli("recipient", "grant", mixed, hr)
    mixed_token = issue(mixed)[0]
    hr_token = cli.json("table", "share", "token", "create", f"it/{hr}")[0]["tokenId"]
    own, mixed, foreign = (recipient.replace("it/", f"{user.name}/") for recipient in (own, mixed, foreign))

    assert [share["name"] for share in cli.json("table", "share", "list", user.name)] == [sales]
    seen = {f"{user.name}/{item['name']}": (item["shares"], item["hiddenShares"]) for item in cli.json("recipient", "list", user.name)}
    assert seen == {own: ([sales], 0), mixed: ([sales], 1)}
    for words in [
        ["table", "share", "info", f"{user.name}/{hr}"],
        ["table", "share", "remove", f"{user.name}/{hr}"],
        ["table", "share", "token", "create", f"{user.name}/{hr}"],
        ["table", "share", "token", "list", f"{user.name}/{hr}"],
        ["table", "share", "token", "remove", user.name, hr_token],
        ["table", "share", "token", "remove", user.name, mixed_token],
        ["recipient", "create", f"{user.name}/partner-new", "--share", hr],
        ["recipient", "create", f"{user.name}/other"],
        ["recipient", "grant", own, hr],
        ["recipient", "revoke", mixed, hr],
        ["recipient", "token", "create", mixed],
        ["recipient", "token", "rotate", mixed],
        ["recipient", "update", mixed, "--allow-any-address"],
        ["recipient", "resume", mixed],
        ["recipient", "remove", mixed],
        ["recipient", "token", "create", foreign],
        ["recipient", "info", foreign],
        ["admin", "user", "list", user.name],
    ]:
        user.refused(*words)
    assert listed(issue(own)[1]["bearerToken"]) == [sales]
    cli("recipient", "revoke", foreign, sales)
    config = tmp_path / "shares.yaml"
    config.write_text(f"recipients: [{{name: {own.split('/')[1]}, shares: [{sales}, {hr}]}}]")
    # The token's creator gains something only without the right to read the tables.
    assert "created by" not in cli("apply", "it", "-f", str(config), "--dry-run")
    cli("admin", "user", "update", f"it/{user.name}", "--disable")
    assert f"created by {user.name}" in cli.run("apply", "it", "-f", str(config), "--dry-run").stdout
    grant = "recipient", "grant", own.replace(user.name, "it"), hr
    refused = cli.run(*grant)
    assert refused.returncode and f"created by {user.name}" in refused.stderr
    cli(*grant, "--yes")

    # A policy for the whole store still covers every share, and a Deny takes one out.
    user = make_user(reader, allow("admin:DeltaSharing*", resource="arn:aws:s3:::*"), deny("admin:*", resource=f"{arn}share/{hr}"))
    names = [share["name"] for share in cli.json("table", "share", "list", user.name)]
    assert sales in names and hr not in names
    # A grant needs permission to read the tables.
    user = make_user(allow("admin:DeltaSharing*"))
    user.refused("recipient", "grant", f"{user.name}/{foreign.split('/')[1]}", sales)
    user.refused("recipient", "token", "create", f"{user.name}/{mixed.split('/')[1]}")
