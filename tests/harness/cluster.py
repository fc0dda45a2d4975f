"""Several nodes of the real binary on this machine, which form one store."""

import secrets

from harness.store import Store, free_port, wait_all_ready, wait_for


class Node(Store):
    """One of them; to clients it is a store like any other."""

    names_key_file = False

    def __init__(self, home, cluster, n_drives):
        super().__init__(home, n_drives=n_drives, env={"LAKEPORT_JOIN_SECRET": cluster.secret} | cluster.env)
        self.cluster, self.cluster_port = cluster, free_port()

    def words(self):
        """How the others name its drives."""
        return [f"{self.endpoint}{drive}" for drive in self.drives]

    def number(self):
        rows = self.cli_json("admin", "node", "list", "it")
        return max(row["id"] for row in rows if row["doorAddress"].endswith(f":{self.port}"))

    def command(self):
        return ["server", *self.cluster.words(), "--address", f"{self.address}:{self.port}",
                "--cluster-address", f"{self.address}:{self.cluster_port}", *self.args]


class Cluster:
    def __init__(self, home, n_nodes=4, n_drives=2, env=None):
        self.secret, self.env = secrets.token_hex(32), env or {}
        self.nodes = []
        for n in range(1, n_nodes + 1):
            place = home / f"n{n}"
            place.mkdir()
            self.nodes.append(Node(place, self, n_drives))

    def words(self):
        return [word for node in self.nodes for word in node.words()]

    def start(self):
        for node in self.nodes:
            node.spawn()
        wait_all_ready(self.nodes)
        return self

    def switch(self, node, binary):
        """One step of a rolling upgrade, as the manual has it."""
        wait_for(lambda: node.get("/_lakeport/health/cluster?maintenance=true")[0] == 200, "the node may be stopped")
        assert node.terminate(60) == 0, node.log()[-3000:]
        node.binary = binary
        node.start()

    def give_leadership(self, node):
        """Makes it the leader of every Raft group. It stays that while `rebalance` is off."""
        number = node.number()

        def leads_all():
            others = [row["group"] for row in node.cli_json("admin", "cluster", "groups", "it") if row["leader"] != number]
            for group in others:
                node.cli("admin", "cluster", "lead", "it", group.removeprefix("index-"), str(number), check=False)
            return not others

        wait_for(leads_all, f"node {number} leads every group")

    def living(self):
        return [node for node in self.nodes if node.process.poll() is None]

    def close(self):
        for node in self.nodes:
            node.close()
