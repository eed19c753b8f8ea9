"""Stands in for the API of Consul. It creates each token."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_PUT(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(request | {"SecretID": "secret"}).encode())


HTTPServer(("127.0.0.1", 8500), Handler).serve_forever()
