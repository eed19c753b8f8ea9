"""Stands in for the management API of RabbitMQ. It has the user `holdfast`, and accepts each change."""

from http.server import BaseHTTPRequestHandler, HTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.wfile.write(b'HTTP/1.0 200 OK\r\n\r\n{"name": "holdfast"}')

    def do_PUT(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.wfile.write(b"HTTP/1.0 204 No Content\r\n\r\n")


HTTPServer(("127.0.0.1", 15672), Handler).serve_forever()
