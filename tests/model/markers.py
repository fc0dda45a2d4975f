"""Markers are random values, each of which is written to one cell or object. Finding one anywhere tells what got there."""

import base64
import contextlib
import functools
import io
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


@functools.lru_cache(maxsize=512)
def beside_rows(data: bytes) -> frozenset[str]:
    """The markers in a Parquet file's dictionary pages, and in the Arrow schema that its footer has in base64."""
    footer = pq.read_metadata(pa.BufferReader(data))
    chunks = [footer.row_group(group).column(n) for group in range(footer.num_row_groups) for n in range(footer.num_columns)]
    pages = [dictionary_page(data, chunk) for chunk in chunks if chunk.has_dictionary_page]
    return frozenset(search(b" ".join([*pages, base64.b64decode((footer.metadata or {}).get(b"ARROW:schema", b""))])))


def dictionary_page(data: bytes, chunk: pq.ColumnChunkMetaData) -> bytes:
    """Decompressed. Its header begins with three Thrift integers: the type and the two sizes. It ends where the data pages begin."""
    start = chunk.dictionary_page_offset
    fields = re.findall(rb"\x15([\x80-\xff]*[\x00-\x7f])", data[start:start + 14])[:3]
    _, size, stored = (sum((byte & 0x7f) << 7 * n for n, byte in enumerate(field)) // 2 for field in fields)
    end = chunk.data_page_offset if chunk.num_values else start + chunk.total_compressed_size
    page = data[end - stored:end]
    return page if chunk.compression == "UNCOMPRESSED" or not size else bytes(pa.decompress(page, size, chunk.compression))


def decode(data: bytes) -> set[str]:
    """The markers that a reader of the file's format finds, or a byte search."""
    if data.startswith(b"PAR1"):
        return search(data) | set(values(data)) | beside_rows(data)
    return search(uncompressed(data))


def uncompressed(data: bytes) -> bytes:
    """An Avro file followed by the contents of its blocks; any other file as it is."""
    return data + b"".join(avro_blocks(data)) if data.startswith(b"Obj\x01") else data


def avro_integer(stream: io.BytesIO) -> int:
    value, shift = 0, 0
    while (byte := stream.read(1)[0]) >= 0x80:
        value, shift = value | (byte & 0x7f) << shift, shift + 7
    value |= byte << shift
    return value >> 1 ^ -(value & 1)


def avro_blocks(data: bytes) -> Iterator[bytes]:
    stream = io.BytesIO(data[4:])
    while n_entries := avro_integer(stream):
        if n_entries < 0:
            avro_integer(stream)
        for _ in range(2 * abs(n_entries)):
            stream.read(avro_integer(stream))
    header = data[:4 + stream.tell()]
    # After a sync marker, each block has the number of its records, and that of its bytes.
    while stream.seek(16, io.SEEK_CUR) < len(data) - 4:
        avro_integer(stream)
        content = stream.read(avro_integer(stream))
        if b"avro.codec\x0edeflate" in header:
            yield zlib.decompress(content, wbits=-15)
        elif b"avro.codec\x12zstandard" in header:
            with contextlib.closing(pa.CompressedInputStream(pa.BufferReader(content), "zstd")) as stream:
                yield stream.read()
        elif b"avro.codec" in header and b"avro.codec\x08null" not in header:
            raise ValueError("an Avro file has a codec that the search does not know")
