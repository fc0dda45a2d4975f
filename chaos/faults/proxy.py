"""A TCP proxy on the way from one node to another: what the kernel of a small machine can't do to packets.

Started by the faults of the network inside a node's namespace, where a rule of the firewall leads its connections here.
"""

import argparse
import asyncio
import random
import socket

PIECE = 64 << 10
# Bytes on their way in one direction of one connection; then the sender waits, as on any line.
PIECES_ON_THEIR_WAY = 64


class Proxy:
    def __init__(self, args):
        self.args, self.chance = args, random.Random(args.seed)

    async def serve(self):
        server = await asyncio.start_server(self.connect, "127.0.0.1", self.args.port)
        await server.serve_forever()

    async def connect(self, reader, writer):
        try:
            there_reader, there_writer = await asyncio.open_connection(sock=await marked(*self.args.to.split(":")))
        except OSError:
            writer.transport.abort()
            return
        lines = [self.pass_on(reader, there_writer), self.pass_on(there_reader, writer)]
        await asyncio.gather(*lines, return_exceptions=True)

    async def pass_on(self, reader, writer):
        """One direction: pieces keep their order, and arrive late."""
        line = asyncio.Queue(PIECES_ON_THEIR_WAY)
        arriving = asyncio.create_task(self.arrive(line, writer))
        loop = asyncio.get_running_loop()
        try:
            while piece := await reader.read(PIECE):
                late = (self.args.delay + self.chance.uniform(0, self.args.jitter)) / 1000
                await line.put((loop.time() + late, self.spoil(piece)))
        finally:
            await line.put((0, b""))
            await arriving

    async def arrive(self, line, writer):
        loop = asyncio.get_running_loop()
        while (piece := await line.get())[1]:
            await asyncio.sleep(max(0, piece[0] - loop.time()))
            writer.write(piece[1])
            await writer.drain()
        writer.close()

    def spoil(self, piece):
        """Flips a bit in one piece of so many."""
        if not self.args.flip or self.chance.randrange(self.args.flip):
            return piece
        spoiled = bytearray(piece)
        spoiled[self.chance.randrange(len(piece))] ^= 1 << self.chance.randrange(8)
        return bytes(spoiled)


async def marked(host, port):
    """A connection that the rule which leads to this proxy leaves alone."""
    there = socket.socket()
    there.setblocking(False)
    there.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, 1)
    await asyncio.get_running_loop().sock_connect(there, (host, int(port)))
    return there


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--to", required=True, help="HOST:PORT")
    parser.add_argument("--delay", type=float, default=0, help="ms")
    parser.add_argument("--jitter", type=float, default=0, help="ms at most, above the delay")
    parser.add_argument("--flip", type=int, default=0, help="spoils one piece of so many")
    parser.add_argument("--seed", default="1")
    asyncio.run(Proxy(parser.parse_args()).serve())
