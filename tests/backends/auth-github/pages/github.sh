# A stand-in of GitHub's API, for which the typed token belongs to a member of the organization.
TYPED=ghp_example
address 10.1.0.2 api.github.com
certificate /srv/github api.github.com
python3 - <<'END' &
import http.server, json, ssl

shop = {"id": 7, "login": "shop"}
teams = [{"name": "Web Team", "slug": "web-team", "organization": shop}]
pages = {"/orgs/shop": shop, "/user": {"login": "ann"}, "/user/orgs": [shop], "/user/teams": teams}

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        page = json.dumps(pages[self.path.split("?")[0]]).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(page)))
        self.end_headers()
        self.wfile.write(page)

server = http.server.HTTPServer(("10.1.0.2", 443), Handler)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("/srv/github.crt", "/srv/github.key")
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
END
until_ok curl -f https://api.github.com/orgs/shop
develop
