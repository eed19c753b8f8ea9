"""The API reference, from the OpenAPI documents of a development server that has one mount of each type."""

import json
import re
import secrets
import shlex
import subprocess
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from markup import escape, table

Json = dict[str, Any]

INTRODUCTION = """# HTTP API

Paths begin with `/v1/`, and are shown with each mount at its default path. Send the token in `X-Vault-Token`, and fields as JSON.
`PUT` equals `POST`, and `LIST` equals `GET` with `list=true`. A running server describes itself with `vault path-help PATH`, and
as OpenAPI (Swagger) at `sys/internal/specs/openapi`.

The examples were recorded from a server. Long texts and lists are shortened. Responses are shown without `request_id`, `mount_type` and
empty fields beside `data`."""
# By the row's path: its exchanges, or the reason why it has none. `ci/examples` writes the file.
EXAMPLES = json.loads(Path(__file__).with_name("examples.json").read_text())


class DevServer:
    def __init__(self, program: str) -> None:
        self.token = secrets.token_hex(16)
        flags = ["-dev", "-dev-no-store-token", "-dev-listen-address=127.0.0.1:0", f"-dev-root-token-id={self.token}", "-log-level=error"]
        # The caller's variables could configure another listener, storage or seal.
        self.process = subprocess.Popen([program, "server", *flags], env={}, stdout=subprocess.PIPE, text=True)
        self.port = 0

    def wait_until_ready(self) -> None:
        for line in self.process.stdout or []:
            if address := re.search(r"_ADDR='http://127\.0\.0\.1:(\d+)", line):
                self.port = int(address[1])
                return
        raise SystemExit("book: the development server did not start")

    def call(self, path: str, body: Json | None = None) -> Json:
        connection = HTTPConnection("127.0.0.1", self.port, timeout=120)
        connection.request("POST" if body else "GET", f"/v1/{path}", body and json.dumps(body), {"X-Vault-Token": self.token})
        response = connection.getresponse()
        text = response.read().decode()
        connection.close()
        if response.status >= 300:
            raise SystemExit(f"book: {path}: status {response.status}: {text}")
        return json.loads(text or "{}")


def body_schema(document: Json, message: Json) -> Json:
    """Returns the schema of a request's or response's body, or an empty one."""
    reference = next(iter(message.get("content", {}).values()), {}).get("schema", {}).get("$ref", "")
    name = reference.rpartition("/")[2]
    return {} if name in ("", "Answer") else document["components"]["schemas"][name]


def field_table(heading: str, fields: Json) -> str:
    rows = []
    for name, field in fields.items():
        kind = [field.get("format") or field.get("type", "any"), *(mark for mark in ("required", "deprecated") if field.get(mark))]
        description = escape(field.get("description", ""))
        if "default" in field and "default" not in description:
            description += f" Default: `{json.dumps(field['default'])}`."
        rows.append([f"`{name}` ({', '.join(kind)})", description])
    return table([heading, "description"], rows)


def describe_exchange(exchange: Json) -> str:
    command = ['curl -H "X-Vault-Token: $VAULT_TOKEN"']
    command += [] if exchange["method"] == "GET" else [f"-X {exchange['method']}"]
    command += ['-H "Content-Type: application/merge-patch+json"'] if exchange["method"] == "PATCH" else []
    command += [f'"$VAULT_ADDR/v1/{exchange["path"]}"']
    command += [f"\\\n    -d {shlex.quote(json.dumps(exchange['body']))}"] if exchange["body"] else []
    response = exchange["response"]
    if not response:
        body = ", without a body."
    elif list(response) == ["text"]:
        body = f":\n\n```text\n{response['text']}\n```"
    else:
        body = f":\n\n```json\n{json.dumps(response, indent=2)}\n```"
    return f"```sh\n{' '.join(command)}\n```\n\nStatus {exchange['status']}{body}"


def describe_examples(path: str) -> str:
    # `oidc` is another name of `jwt`.
    recorded = path.replace("auth/oidc/", "auth/jwt/")
    if recorded not in EXAMPLES:
        raise SystemExit(f"book: {path} has no example; run ci/examples")
    if isinstance(EXAMPLES[recorded], str):
        return f"There is no example, because {EXAMPLES[recorded]}."
    text = "\n\n".join(describe_exchange(exchange) for exchange in EXAMPLES[recorded])
    text = text if recorded == path else text.replace("auth/jwt/", "auth/oidc/")
    return f"<details><summary>Example</summary>\n\n{text}\n\n</details>"


def describe_endpoint(document: Json, path: str, item: Json) -> str:
    operations, inputs, outputs = [], {}, {}
    for method in ("get", "post", "patch", "delete"):
        if not (operation := item.get(method)):
            continue
        verb = f"`{method.upper()}`"
        for parameter in item.get("parameters", []) + operation.get("parameters", []):
            if parameter["name"] == "list":
                verb = "`LIST`" if parameter.get("required") else "`GET`, `LIST`"
            else:
                inputs[parameter["name"]] = parameter["schema"] | parameter
        operations.append(f"- {verb}: {escape(operation['summary'])}")
        request = body_schema(document, operation.get("requestBody", {}))
        for name, field in request.get("properties", {}).items():
            inputs[name] = inputs.get(name, {}) | field | ({"required": True} if name in request.get("required", []) else {})
        response = body_schema(document, operation["responses"]["200"]).get("properties", {})
        outputs |= response["data"].get("properties", {}) if "request_id" in response and "data" in response else response

    description = escape(item["description"])
    description += " **Needs `sudo`.**" if item.get("x-vault-sudo") else ""
    description += " **Needs no token.**" if item.get("x-vault-unauthenticated") else ""
    # A read of a role returns what was written, so such fields are described once.
    echoed = [name for name, field in outputs.items() if name in inputs and inputs[name].get("description") == field.get("description")]
    blocks = [
        f"## `{path}`",
        description,
        "\n".join(operations),
        field_table("parameter", inputs),
        field_table("response field", {name: field for name, field in outputs.items() if name not in echoed}),
        f"The response includes {', '.join(f'`{name}`' for name in echoed)}." if echoed else "",
        describe_examples(path),
    ]
    return "\n\n".join(blocks)


def describe_mount(server: DevServer, mount: str) -> str:
    document = server.call(f"sys/internal/specs/openapi?mount={mount}")
    endpoints = [describe_endpoint(document, mount + path, item) for path, item in sorted(document["paths"].items())]
    version = {"kv": " (KV v1)", "secret": " (KV v2)"}.get(mount, "")
    return "\n\n".join([f"# /{mount}{version}", *endpoints])


def pages(program: str) -> dict[str, str]:
    server = DevServer(program)
    try:
        server.wait_until_ready()
        catalog = server.call("sys/plugins/catalog")["data"]
        for kind in catalog["secret"]:
            server.call(f"sys/mounts/{kind}", {"type": kind})
        for kind in catalog["auth"]:
            server.call(f"sys/auth/{kind}", {"type": kind})
        mounts = sorted(server.call("sys/mounts")["data"]) + sorted(f"auth/{path}" for path in server.call("sys/auth")["data"])
        return {mount.strip("/").replace("/", "-"): describe_mount(server, mount.strip("/")) for mount in mounts}
    finally:
        server.process.kill()
        server.process.wait()
