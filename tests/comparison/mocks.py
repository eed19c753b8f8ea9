"""Stands in for AWS, an OpenID provider and the services of mock.toml, with fixed answers unless a case sets another."""

import json
import threading
from datetime import UTC, datetime, timedelta
from fnmatch import fnmatchcase
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs
from uuid import uuid4

from fixtures import FOLDER, read_merged
from servers import Json

PORT = 8100
URL = f"http://127.0.0.1:{PORT}"
USER = "<Arn>arn:aws:iam::123456789012:user/ann</Arn><UserId>AIDAANN</UserId>"
KEY = "<AccessKeyId>AKIAANN</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>"
AWS_RESULTS = {
    "GetCallerIdentity": f"{USER}<Account>123456789012</Account>",
    "GetUser": f"<User>{USER}<UserName>ann</UserName><Path>/</Path></User>",
    "AssumeRole": f"<Credentials>{KEY}<SessionToken>session</SessionToken><Expiration>EXPIRY</Expiration></Credentials>"
    "<AssumedRoleUser><Arn>arn:aws:sts::123456789012:assumed-role/a/ann</Arn><AssumedRoleId>AROAA:ann</AssumedRoleId></AssumedRoleUser>",
}
SETTINGS = read_merged(FOLDER / "mock.toml")
DOCUMENTS = SETTINGS["documents"] | {
    "/.well-known/openid-configuration": {
        "issuer": URL,
        "jwks_uri": f"{URL}/keys",
        "authorization_endpoint": f"{URL}/authorize",
        "token_endpoint": f"{URL}/token",
        "userinfo_endpoint": f"{URL}/userinfo",
        "id_token_signing_alg_values_supported": ["RS256"],
    },
}
# The answers for patterns of paths: see clouds.py.
LOOKUPS: dict[str, tuple[str, Json]] = {}
# The answers of the present case, by path, AWS action or name of the lookup. A number is a status.
ANSWERS: dict[str, Json] = {}


def aws_answer(form: dict[str, list[str]]) -> str:
    action = form["Action"][0]
    expiry = datetime.now(UTC) + timedelta(seconds=int(form.get("DurationSeconds", ["3600"])[0]))
    result = (AWS_RESULTS | ANSWERS).get(action, "").replace("EXPIRY", f"{expiry:%Y-%m-%dT%H:%M:%SZ}")
    return (
        f'<{action}Response xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><{action}Result>{result}</{action}Result></{action}Response>'
    )


class Handler(BaseHTTPRequestHandler):
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        body, path = self.rfile.read(int(self.headers.get("Content-Length", 0))), self.path.partition("?")[0]
        for reply in SETTINGS.get("reply", []):
            if fnmatchcase(f"{self.command} {path}", reply["request"]) and reply["header"] in self.headers:
                answer = reply.get("body")
                if name := reply.get("id_field"):
                    request = json.loads(body)
                    answer = request | answer | {name: request.get(name) or str(uuid4())}
                return self.reply(reply.get("status", 200), "application/json", "" if answer is None else json.dumps(answer))
        if self.command in ("PUT", "DELETE"):
            return self.reply(204, "application/json", "")
        form = parse_qs(body.decode(errors="replace"))
        lookups = ((name, usual) for name, (pattern, usual) in LOOKUPS.items() if fnmatchcase(path, pattern))
        name, usual = (path, DOCUMENTS[path]) if path in DOCUMENTS else next(lookups, (path, 404))
        answer = ANSWERS.get(form["Action"][0]) if "Action" in form else ANSWERS.get(name, usual)
        if isinstance(answer, int):
            self.reply(answer, "application/json", "{}")
        elif "Action" in form:
            self.reply(200, "text/xml", aws_answer(form))
        else:
            self.reply(200, "application/json", json.dumps(answer))

    do_POST = do_PUT = do_DELETE = do_GET

    def reply(self, status: int, content_type: str, body: str) -> None:
        self.send_response_only(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


def start(jwk: Json) -> None:
    DOCUMENTS["/keys"] = {"keys": [jwk | {"kid": "first"}]}
    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever, daemon=True).start()
