"""One address for all nodes, like a Service of Kubernetes. It also ends TLS, and never repeats a request."""

import asyncio
import ssl
import threading
from contextlib import closing, suppress
from pathlib import Path


class Balancer:
    def __init__(self, address: str, port: int, certificate: Path, key: Path, node_ports: list[int]) -> None:
        # A new connection goes to the first of these nodes that accepts it.
        self.node_ports = node_ports
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        loop = asyncio.new_event_loop()
        self.server = loop.run_until_complete(asyncio.start_server(self.serve, address, port, ssl=context))
        threading.Thread(target=loop.run_forever, daemon=True).start()

    async def serve(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        with closing(to_client):
            for port in self.node_ports:
                with suppress(ConnectionError):
                    from_node, to_node = await asyncio.open_connection("127.0.0.1", port)
                    await asyncio.gather(copy(from_client, to_node), copy(from_node, to_client))
                    return


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
