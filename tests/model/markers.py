"""Markers are random values, each of which is written to one cell or object. Finding one anywhere tells what got there."""

import contextlib
import functools
import random
import re
import zlib
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.parquet as pq

# Shorter than the bounds that statistics keep.
PATTERN = re.compile(rb"MK[0-9a-f]{12}")


def new_marker(rng: random.Random) -> str:
    return f"MK{rng.getrandbits(48):012x}"


def search(data: bytes) -> set[str]:
    """The markers that a byte search finds."""
    return {found.decode() for found in PATTERN.findall(data)}


@functools.lru_cache(maxsize=512)
def values(data: bytes) -> tuple[str, ...]:
    """The markers in the rows of a Parquet file, with repetitions."""
    table = pq.ParquetFile(pa.BufferReader(data)).read(use_threads=False)
    return tuple(found.decode() for found in PATTERN.findall(str(table.to_pydict()).encode()))


def decode(data: bytes) -> set[str]:
    """The markers that a reader of the file's format finds, or a byte search."""
    if data.startswith(b"PAR1"):
        return search(data) | set(values(data))
    return search(uncompressed(data))


def uncompressed(data: bytes) -> bytes:
    """An Avro file followed by the contents of its blocks; any other file as it is."""
    return data + b"".join(avro_blocks(data)) if data.startswith(b"Obj\x01") else data


def avro_blocks(data: bytes) -> Iterator[bytes]:
    header, *blocks = data[:-16].split(data[-16:])
    for block in blocks:
        # Each begins with two variable-length integers: its records and its bytes.
        ends = (position for position, byte in enumerate(block) if byte < 0x80)
        next(ends)
        content = block[next(ends) + 1:]
        if b"avro.codec\x0edeflate" in header:
            yield zlib.decompress(content, wbits=-15)
        elif b"avro.codec\x12zstandard" in header:
            with contextlib.closing(pa.CompressedInputStream(pa.BufferReader(content), "zstd")) as stream:
                yield stream.read()
        elif b"avro.codec" in header and b"avro.codec\x08null" not in header:
            raise ValueError("an Avro file has a codec that the search does not know")
