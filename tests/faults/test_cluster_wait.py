"""An admin request that sets publishing or delete protection waits for the other nodes once, and they enforce it afterwards."""

import pytest
from harness.delta_log import Log, add, creation
from model.server import RootClient, checked

pytestmark = pytest.mark.release_only("needs a cluster, and each wait takes 0.8 seconds")

WAIT = "waiting until every node knows the changes"
N_SHARES = 6


class Site:
    """Three nodes, and the Delta table `t` of one file in each of some buckets."""

    def __init__(self, cluster):
        self.first, *others = cluster.nodes
        self.owner, self.others = RootClient(self.first), [RootClient(node) for node in others]
        self.names = [f"lake{n}" for n in range(N_SHARES)]
        s3 = self.first.s3()
        for name in self.names:
            s3.create_bucket(Bucket=name)
            s3.put_object(Bucket=name, Key="t/a.parquet", Body=b"a")
            Log(s3, name).extend(0, [*creation(), add("a.parquet")])

    def request(self, publish="immediate", is_protected=False, **more):
        """It has a share for each table."""
        shares = [{"name": name, "publish": publish, "schemas": [{"name": "s", "tables": [
            {"name": "t", "delta": f"s3://{name}/t", "options": {"deleteProtection": is_protected}}]}]} for name in self.names]
        return {"config": {"shares": shares, **more}}

    def apply(self, request):
        return self.owner.admin("POST", "/sharing/apply", request)

    def n_waits(self):
        return self.first.log().count(WAIT)

    def deletes(self):
        """The statuses with which the other nodes answer a delete of the file in the share that changed last."""
        return {node.signed("DELETE", f"/{self.names[-1]}/t/a.parquet").status for node in self.others}


@pytest.fixture
def site(make_cluster):
    return Site(make_cluster(n_nodes=3, n_drives=1, env={"LAKEPORT_LOG": "info,lakeport_admin::request=debug"}).start())


def test_apply_waits_once_and_only_if_it_protects_files(site):
    checked(site.apply(site.request()))
    request = site.request("manual", is_protected=True)
    checked(site.apply(request | {"dryRun": True}))
    checked(site.owner.signed("POST", "/_lakeport/admin/v1/plan/sharing/apply", request))
    token = checked(site.owner.admin("POST", f"/shares/{site.names[-1]}/tokens", {})).json()["token"]
    assert site.n_waits() == 0

    checked(site.apply(request))
    assert site.deletes() == {403}
    Log(site.first.s3(), site.names[-1]).extend(1, [add("b.parquet")])
    path = f"/_delta-sharing/v1/shares/{site.names[-1]}/schemas/s/tables/t/version"
    responses = [checked(node.send("GET", path, headers={"authorization": f"Bearer {token}"})) for node in site.others]
    assert {response.headers["delta-table-version"] for response in responses} == {"0"}
    assert site.n_waits() == 1

    checked(site.apply(request))
    assert site.n_waits() == 1
    checked(site.owner.admin("PATCH", f"/shares/{site.names[0]}", {"publish": "delay:1h"}))
    assert site.n_waits() == 2


def test_an_apply_that_fails_after_its_shares_waits_too(site):
    # Only the state machine refuses an endpoint of this length.
    recipient = {"name": "acme", "endpoint": f"https://lake.example/{'a' * 2_000}"}
    response = site.apply(site.request(is_protected=True, recipients=[recipient]))
    assert site.deletes() == {403}
    assert f"applied only in part, after {N_SHARES} steps" in response.json()["error"]["message"]
    assert site.n_waits() == 1
