"""Requests for objects, written down with all that a check needs. Names begin with the bucket, which S3 is told apart."""

from hashlib import md5

import bodies

# As many as there are index groups, and a new bucket goes to the group with the fewest: so each has one, on nodes of its own.
BUCKETS = [f"bucket-{n}" for n in range(1, 9)]
# Here something ends: a block, what is kept with the metadata, a cell, one stripe, several.
EDGES = [4 << 10, 16 << 10, 64 << 10, 128 << 10, 256 << 10, 1 << 20]
AT_EDGES = 0.3
# What keys may have in them: each is written and read in another way by some part of the store or of the client.
ENDINGS = ["", "", "", " and +", "%2F&=?#", "é~'()*", "<日本>", ".", "-\U0001F980"]


def any_size(chance, least, most):
    """Of each order of magnitude as many, and often at an edge or right beside."""
    if chance.random() < AT_EDGES:
        return min(most, chance.choice(EDGES) + chance.choice([-1, 0, 1]))
    return round(least * (most / least) ** chance.random())


def at(name):
    """How S3 calls it."""
    bucket, _, key = name.partition("/")
    return {"Bucket": bucket, "Key": key}


class Objects:
    def __init__(self, clients, history):
        self.clients, self.history = clients, history

    def record(self, node, name, op, request, **more):
        s3 = self.clients.s3[node.name]
        done = self.history.record(lambda: request(s3), op=op, key=name, node=node.name, **more)
        self.clients.learn(node, done)
        return done

    def get(self, node, name, part=None, **more):
        """All of an object, or the `part` that a header names. The metadata say whose bytes they must be."""
        def request(s3):
            try:
                answer = s3.get_object(**at(name), **{"Range": f"bytes={part}"} if part else {})
            except s3.exceptions.NoSuchKey:
                return {"value": None}
            value, size, span = answer["Metadata"]["value"], answer["ContentLength"], None
            if part:
                there, _, whole = answer["ContentRange"].removeprefix("bytes ").partition("/")
                size, span = int(whole), tuple(map(int, there.split("-")))
            torn = bodies.fault(name, value, size, answer["Body"].read(), span)
            return {"value": value, "etag": answer["ETag"], "size": size} | ({"torn": torn} if torn else {})
        return self.record(node, name, "get", request, **{"part": part} if part else {}, **more)

    def put(self, node, name, value, size, condition=None, **more):
        body = bodies.make(name, value, size)
        etag = f'"{md5(body).hexdigest()}"'

        def request(s3):
            return wrong_etag(s3.put_object(**at(name), Body=body, Metadata={"value": value}, **condition or {}), etag)
        return self.record(node, name, "put", request, value=value, size=size, etag=etag, **more)

    def list(self, node, prefix, page, pages):
        """What is below a prefix, in so many pages at most: each is one operation."""
        bucket, after, done = at(prefix)["Bucket"], "", None
        for _ in range(pages):
            def request(s3, after=after):
                found = s3.list_objects_v2(Bucket=bucket, Prefix=at(prefix)["Key"], MaxKeys=page, StartAfter=after.partition("/")[2])
                names = {f"{bucket}/{o['Key']}": o["ETag"] for o in found.get("Contents", [])}
                return {"found": names, "more": found["IsTruncated"]}
            done = self.record(node, prefix, "list", request, after=after)
            if not done.get("more"):
                break
            after = max(done["found"] or [after])
        return done

    def forget(self, names):
        """Deletes what nobody will look at again. The history has nothing of it: everything is well, and whatever fails is a mistake."""
        s3, by_bucket = self.clients.s3[self.clients.nodes[0].name], {}
        for name in names:
            by_bucket.setdefault(at(name)["Bucket"], []).append({"Key": at(name)["Key"]})
        for bucket, keys in by_bucket.items():
            for n in range(0, len(keys), 1000):
                failed = s3.delete_objects(Bucket=bucket, Delete={"Objects": keys[n:n + 1000], "Quiet": True}).get("Errors")
                assert not failed, failed


def wrong_etag(answer, right):
    return {} if answer["ETag"] == right else {"torn": f"the answer has ETag {answer['ETag']}"}
