"""Stands in for an LDAP directory (RFC 4511). It evaluates no filter: `mocks.ANSWERS` says what each lookup returns."""

import io
import threading
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import BinaryIO

from mocks import ANSWERS

PORT = 8101
INTEGER, TEXT, ENUMERATED, SEQUENCE, SET = 0x02, 0x04, 0x0A, 0x30, 0x31
BIND, BIND_DONE, SEARCH, ENTRY, SEARCH_DONE = 0x60, 0x61, 0x63, 0x64, 0x65
# The tags of the requests that modify, add, delete and set a password, with those of their answers. Each succeeds, and changes nothing.
CHANGES = {0x66: 0x67, 0x68: 0x69, 0x4A: 0x6B, 0x77: 0x78}
RESULTS = {"error": 1, "truncated": 4, "referral": 10, "no base": 32, "wrong password": 49, "forbidden": 50, "busy": 51}


def encode(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    return bytes([tag, 0x82]) + len(content).to_bytes(2) + content


def read_element(stream: BinaryIO) -> tuple[int, bytes]:
    tag, length = stream.read(2) or b"\0\0"
    return tag, stream.read(length if length < 0x80 else int.from_bytes(stream.read(length - 0x80)))


def elements(content: bytes) -> list[tuple[int, bytes]]:
    stream = io.BytesIO(content)
    return list(iter(lambda: read_element(stream), (0, b"")))


def result(tag: int, answer: str) -> bytes:
    return encode(tag, encode(ENUMERATED, bytes([RESULTS.get(answer, 0)])), encode(TEXT), encode(TEXT))


def bind(request: bytes) -> list[bytes]:
    _, (_, name), (_, password) = elements(request)
    lookup = {b"": "anonymous_bind", b"cn=server": "server_bind"}.get(name, "user_bind")
    return [result(BIND_DONE, ANSWERS.get(lookup, "") if password in (b"", b"sesame") else "wrong password")]


def search(request: bytes) -> list[bytes]:
    is_for_groups = elements(request)[0][1] == b"ou=groups"
    lookup, base, names = ("groups", b"ou=groups", [b"web", b"ops"]) if is_for_groups else ("user", b"ou=people", [b"ann", b"bob"])
    answer = "absent" if b"pwdAccountLockedTime" in request else ANSWERS.get(lookup, "once")
    entries = []
    for name in names[: {"once": 1, "empty": 1, "two values": 1, "truncated": 1, "twice": 2}.get(answer, 0)]:
        values = [encode(TEXT, value) for value in (names[::-1] if answer == "two values" else [name])]
        attributes = [] if answer == "empty" else [encode(SEQUENCE, encode(TEXT, b"cn"), encode(SET, *values))]
        entries.append(encode(ENTRY, encode(TEXT, b"cn=%s,%s" % (name, base)), encode(SEQUENCE, *attributes)))
    return [*entries, result(SEARCH_DONE, answer)]


class Handler(StreamRequestHandler):
    def handle(self) -> None:
        while message := elements(read_element(self.rfile)[1]):
            (_, number), (operation, request) = message[:2]
            if serve := {BIND: bind, SEARCH: search}.get(operation):
                self.wfile.write(b"".join(encode(SEQUENCE, encode(INTEGER, number), reply) for reply in serve(request)))
            elif operation in CHANGES:
                self.wfile.write(encode(SEQUENCE, encode(INTEGER, number), result(CHANGES[operation], "")))


def start() -> None:
    server = ThreadingTCPServer(("127.0.0.1", PORT), Handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
