"""Measures the requests per second through our own plugin, under Holdfast and under Vault."""

import json
import selectors
import socket
import statistics
import time

from world import Server, World

CLIENTS, SECONDS, ROUNDS = (1, 16), 2, 3
REQUESTS = {
    "read": ("GET", "engine/records/a", None),
    "write": ("POST", "engine/records/a", {"value": "b"}),
    "login": ("POST", "auth/login/login/ada", {"password": "right"}),
}


def measure(server: Server, method: str, path: str, body: object, clients: int) -> float:
    """Plain sockets leave the processors to the servers. Each answer arrives in one piece."""
    content = "" if body is None else json.dumps(body)
    head = f"{method} /v1/{path} HTTP/1.1\r\nHost: a\r\nX-Vault-Token: {server.cluster.root_token}\r\nContent-Length: {len(content)}"
    request, selector, count = f"{head}\r\n\r\n{content}".encode(), selectors.DefaultSelector(), 0
    for _ in range(clients):
        connection = socket.create_connection(("127.0.0.1", server.cluster.port))
        connection.sendall(request)
        selector.register(connection, selectors.EVENT_READ, connection)
    end = time.monotonic() + SECONDS
    while selector.get_map():
        for key, _ in selector.select():
            assert (answer := key.data.recv(65536)).startswith(b"HTTP/1.1 20"), answer
            count += 1
            if time.monotonic() < end:
                key.data.sendall(request)
            else:
                selector.unregister(key.data).data.close()
    return count / SECONDS


def compare_rates(world: World) -> None:
    servers = world.holdfast(), world.vault()
    for server in servers:
        server.cluster.initialize()
        server.mount_own()
        server.write("engine/records/a", value="b")
    print(f"Medians of {ROUNDS} alternating rounds of {SECONDS} seconds\n| request | clients | Holdfast | Vault | ratio |\n|---|---|---|---|---|")
    for name, request in REQUESTS.items():
        for clients in CLIENTS:
            rounds = [[measure(server, *request, clients) for server in servers] for _ in range(ROUNDS)]
            own, vault = (statistics.median(rates) for rates in zip(*rounds, strict=True))
            print(f"| {name} | {clients} | {own:.0f} | {vault:.0f} | {own / vault:.1f} |")
