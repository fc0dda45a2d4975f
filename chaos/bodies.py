"""Bodies that say who they are in every block, so that a reader knows whose bytes it has, and whether all are."""

from hashlib import md5

BLOCK = 4096


def make(key, value, size):
    """The body of one write: `value` is its name among all writes of the run."""
    blocks = (block(key, value, n, size) for n in range(max(1, -(-size // BLOCK))))
    return b"".join(blocks)[:size]


def block(key, value, n, size):
    head = f"{value} {size} {n} {key};".encode()
    return (head * (BLOCK // len(head) + 1))[:BLOCK]


def fault(key, value, size, data, span=None):
    """What is wrong with a body of such a size, if anything; `span` is its first and last byte in hand. Shows whose they are instead."""
    first, last = span or (0, size - 1)
    right = make(key, value, size)[first:last + 1]
    if data == right:
        return None
    if len(data) != len(right):
        return f"{len(data)} bytes instead of {first} to {last} of a body of {size}"
    at = next(n for n, (is_, should_be) in enumerate(zip(data, right)) if is_ != should_be)
    return f"from byte {first + at} it is {data[at:at + 60]!r} instead of {right[at:at + 60]!r}"


def digest(values):
    """A set of names, short."""
    return md5("\n".join(sorted(values)).encode()).hexdigest()[:16]
