"""Stands in for the API of Kubernetes. It creates each object and each token."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.wfile.write(b"HTTP/1.0 201 Created\r\n\r\n" + json.dumps(request | {"metadata": {"uid": "1"}, "status": {"token": "a"}}).encode())


HTTPServer(("127.0.0.1", 6443), Handler).serve_forever()
