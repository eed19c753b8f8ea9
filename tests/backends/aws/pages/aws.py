"""As much of IAM and STS as the commands of a page need: aws.py PORT. The user `vault` has the key AKIA0."""

import http.server
import sys
import urllib.parse

owners = ["vault"]  # by the number of the key; None for a deleted key


def result(action, user, form):
    if action == "AssumeRole":
        keys = "<AccessKeyId>ASIA</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>"
        return f"<Credentials>{keys}<Expiration>2200-01-01T00:00:00Z</Expiration></Credentials>"
    if action == "GetUser":
        return f"<User><UserId>AIDA-{user}</UserId></User>"
    if action == "CreateAccessKey":
        owners.append(user)
        return f"<AccessKey><AccessKeyId>AKIA{len(owners) - 1}</AccessKeyId><SecretAccessKey>s</SecretAccessKey></AccessKey>"
    if action == "DeleteAccessKey":
        owners[int(form["AccessKeyId"].removeprefix("AKIA"))] = None
    if action == "ListAccessKeys":
        member = "<member><AccessKeyId>AKIA{}</AccessKeyId><CreateDate>2020-01-01T00:00:00Z</CreateDate></member>"
        members = "".join(member.format(number) for number, owner in enumerate(owners) if owner == user)
        return f"<AccessKeyMetadata>{members}</AccessKeyMetadata>"
    return ""


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        action = form["Action"]
        xml = result(action, form.get("UserName", "vault"), form)
        body = f"<{action}Response><{action}Result>{xml}</{action}Result></{action}Response>".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
