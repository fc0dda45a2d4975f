"""Which of a node's requests go through a proxy, and which addresses it refuses."""

import contextlib
import secrets

import pytest
import requests
from harness.proxy import HOST, Proxy
from harness.receiver import Receiver
from harness.store import EXPLICIT_ROOT, wait_for
from identity.test_web_identity import APPLICATION, Provider


@pytest.fixture
def proxy(tmp_path):
    with contextlib.closing(Proxy(tmp_path)) as started:
        yield started


@pytest.fixture
def start(own_store, proxy):
    """Starts a store with the proxy in these variables. Its CLI has them too, and must reach it directly."""

    def start_store(*variables):
        env = {"NO_PROXY": "", "LAKEPORT_CA_FILE": str(proxy.certificate)}
        return own_store(n_drives=1, env=env | dict.fromkeys(variables, proxy.url))

    return start_store


def assert_proxied(proxy, store, scheme="https"):
    target = f"{HOST}:443" if scheme == "https" else f"http://{HOST}/"
    assert proxy.heads and all(head.split()[1].startswith(target) and "Basic " in head for head in proxy.heads), proxy.heads
    assert "open-sesame" not in store.log()


def configure_backups(store, endpoint):
    key, secret = store.home / "backup.key", store.home / "secret"
    key.write_text(secrets.token_hex(32))
    secret.write_text(store.password)
    return store.cli("admin", "backup", "configure", "it", "s3://backups/lake", "--key-file", str(key), "--every", "off",
                     "--endpoint", endpoint, "--access-key", store.user, "--secret-file", str(secret), check=False)


@pytest.mark.ci
def test_a_webhook_is_reached_through_a_tunnel_unless_it_is_on_loopback(start, proxy):
    store = start("HTTP_PROXY", "HTTPS_PROXY")
    with contextlib.closing(Receiver()) as far, contextlib.closing(Receiver()) as near:
        proxy.target = far.server_port
        store.cli("admin", "webhook", "add", "it", "far", f"https://{HOST}/events")
        store.cli("admin", "webhook", "add", "it", "near", near.url)
        s3 = store.s3()
        s3.create_bucket(Bucket="bucket")
        rules = [{"Id": name, "QueueArn": f"arn:lakeport:sqs::{name}:webhook", "Events": ["s3:ObjectCreated:*"]}
                 for name in ("far", "near")]
        s3.put_bucket_notification_configuration(Bucket="bucket", NotificationConfiguration={"QueueConfigurations": rules})
        s3.put_object(Bucket="bucket", Key="k")
        wait_for(lambda: far.records and near.records, "both webhooks get the event")
    assert_proxied(proxy, store)


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_backup_goes_through_the_proxy_of_its_scheme(start, own_store, proxy, scheme):
    store, location = start(f"{scheme.upper()}_PROXY"), own_store(n_drives=1, env=EXPLICIT_ROOT)
    proxy.target = location.port
    location.s3().create_bucket(Bucket="backups")
    configured = configure_backups(store, f"{scheme}://{HOST}")
    assert configured.returncode == 0, configured.stderr
    store.cli("admin", "backup", "create", "it")
    assert any(found["Key"].endswith(".json") for found in location.s3().list_objects_v2(Bucket="backups")["Contents"])
    assert_proxied(proxy, store, scheme)


def test_an_identity_provider_is_reached_through_its_own_proxy(own_store, proxy, tmp_path):
    provider = Provider()
    provider.issuer, proxy.target = f"https://{HOST}", provider.server.server_port
    (tmp_path / "other").mkdir()
    with contextlib.closing(Proxy(tmp_path / "other")) as other:
        store = own_store(n_drives=1, env={"LAKEPORT_IDENTITY_PROXY": proxy.url, "HTTPS_PROXY": other.url, "NO_PROXY": "",
                                           "LAKEPORT_CA_FILE": str(proxy.certificate)})
        store.cli("admin", "idp", "openid", "add", "it", "sso", f"config_url={provider.issuer}", f"client_id={APPLICATION}",
                  "allowed_policies=readonly")
        form = {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", "WebIdentityToken": provider.token("readonly")}
        response = requests.post(store.endpoint, data=form, timeout=60)
    provider.server.shutdown()
    assert response.ok, response.text
    assert not other.heads
    assert_proxied(proxy, store)


def test_a_backup_location_has_the_address_rule_of_a_webhook(start, proxy):
    # The unspecified address is refused, and would lead only to this test's own proxy.
    store, url = start(), f"http://0.0.0.0:{proxy.port}"
    for refused in configure_backups(store, url), store.cli("admin", "webhook", "add", "it", "jobs", url, check=False):
        assert refused.returncode and "addresses are not allowed" in refused.stderr, refused
    assert not proxy.heads
