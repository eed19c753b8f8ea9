"""An issuer of tokens: prints a token with the given claims, and serves the key for its signature in the background.

issuer.py FILE URL CLAIMS, with the certificate FILE.crt and the key FILE.key
"""

import base64
import http.server
import json
import os
import ssl
import subprocess
import sys
import time

file, url, claims = sys.argv[1:]


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def openssl(*args, data=b""):
    return subprocess.run(["openssl", *args], input=data, stdout=subprocess.PIPE, check=True).stdout


openssl("genrsa", "-out", f"{file}.rsa", "2048")
modulus = openssl("rsa", "-in", f"{file}.rsa", "-noout", "-modulus").decode().strip().split("=")[1]
key = {"kty": "RSA", "kid": "1", "alg": "RS256", "use": "sig", "n": encoded(bytes.fromhex(modulus)), "e": "AQAB"}
claims = {"iss": url, "iat": int(time.time()), "exp": int(time.time()) + 600, **json.loads(claims)}
token = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
print(token + "." + encoded(openssl("dgst", "-sha256", "-sign", f"{file}.rsa", data=token.encode())), flush=True)

pages = {
    "/.well-known/openid-configuration": {
        "issuer": url,
        "jwks_uri": f"{url}/keys",
        "authorization_endpoint": f"{url}/login",
        "token_endpoint": f"{url}/token",
        "response_types_supported": ["code"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["RS256"],
    },
    "/keys": {"keys": [key]},
}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        page = json.dumps(pages.get(self.path)).encode()
        self.send_response(200 if self.path in pages else 404)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(page)))
        self.end_headers()
        self.wfile.write(page)


server = http.server.ThreadingHTTPServer((url.removeprefix("https://"), 443), Handler)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(f"{file}.crt", f"{file}.key")
server.socket = tls.wrap_socket(server.socket, server_side=True)
if os.fork() == 0:
    # The caller waits for the end of standard output.
    os.dup2(2, 1)
    server.serve_forever()
