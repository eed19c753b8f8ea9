"""A TCP relay that can lose any step of a conversation, whatever its protocol."""

import selectors
import socket
import threading
from contextlib import suppress


class Relay:
    """A step is all that one side of a connection sends until the other side speaks."""

    def __init__(self, target_port: int) -> None:
        self.target_port = target_port
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        self.lock = threading.Lock()
        self.sockets: list[socket.socket] = []
        self.steps = self.lost_step = 0
        # The connection of the lost step stays silent until the release, and then closes.
        self.reached, self.released = threading.Event(), threading.Event()
        threading.Thread(target=self.accept, daemon=True).start()

    def reset(self, lost_step: int = 0) -> None:
        """Closes all connections, so that the engine must log in again. The next step has the number 1."""
        with self.lock:
            for connection in self.sockets:
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)
            self.sockets, self.steps, self.lost_step = [], 0, lost_step

    def accept(self) -> None:
        while True:
            threading.Thread(target=self.forward, args=(self.listener.accept()[0],), daemon=True).start()

    def forward(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self.target_port)) as server:
            with self.lock:
                self.sockets += [client, server]
            selector, speaker = selectors.PollSelector(), None
            for source, target in (client, server), (server, client):
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                selector.register(source, selectors.EVENT_READ, (source, target))
            while True:
                source, target = selector.select()[0][0].data
                if not (data := source.recv(65536)):
                    return
                if source is not speaker and self.loses_next_step():
                    self.reached.set()
                    self.released.wait()
                    return
                speaker = source
                target.sendall(data)

    def loses_next_step(self) -> bool:
        with self.lock:
            self.steps += 1
            return self.steps == self.lost_step
