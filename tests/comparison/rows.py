"""Finds the rows and fields that both servers have, in their OpenAPI documents."""

import re
from dataclasses import dataclass

from servers import Json, Server


@dataclass(frozen=True)
class Field:
    name: str
    at_vault: Json
    at_holdfast: Json

    @property
    def kind(self) -> str:
        is_duration = any(schema.get("format") in ("duration", "seconds") for schema in (self.at_vault, self.at_holdfast))
        return "duration" if is_duration else self.at_vault.get("type", "string")

    def differs_from_default(self, value: Json) -> bool:
        default = self.at_vault.get("default")
        if self.kind == "boolean":
            return value is (not default)
        return bool(value or value == 0 and default and self.kind == "integer") and str(value) != str(default)


@dataclass(frozen=True)
class Row:
    path: str
    fields: dict[str, Field]
    has_read: bool
    has_patch: bool
    needs_token: bool


def fetch_document(server: Server, mounts: dict[str, Json]) -> Json:
    for path, body in mounts.items():
        server.require("POST", mount_endpoint(path), body)
    # Vault can answer with status 500 while it still sets up a new mount.
    return server.wait_for("sys/internal/specs/openapi")


def mount_origins(server: Server) -> None:
    """Enables the mounts for the steps `at vault`."""
    server.require("POST", "sys/mounts/origin", {"type": "transit"})
    server.require("POST", "sys/mounts/origin-pki", {"type": "pki"})


def unmounted_types(server: Server, mounts: dict[str, Json]) -> list[str]:
    catalog = server.require("GET", "sys/plugins/catalog")["data"]
    paths = catalog["secret"] + [f"auth/{name}" for name in catalog["auth"]]
    # `oidc` is another name of `jwt`.
    return [path for path in paths if path not in mounts and path != "auth/oidc"]


def mount_endpoint(path: str) -> str:
    return f"sys/{path}" if path.startswith("auth/") else f"sys/mounts/{path}"


def shared_rows(vault: Json, holdfast: Json) -> dict[str, Row]:
    """Returns the rows whose write has a field at both servers, by Holdfast's path."""
    at_vault = {without_names(path): operations for path, operations in vault["paths"].items()}
    rows = {}
    for path, ours in holdfast["paths"].items():
        theirs = at_vault.get(without_names(path), {})
        their_fields, our_fields = body_fields(vault, theirs), body_fields(holdfast, ours)
        fields = {name: Field(name, their_fields[name], our_fields[name]) for name in sorted(their_fields.keys() & our_fields.keys())}
        is_list = any(
            parameter["name"] == "list" and parameter.get("required") for parameter in theirs.get("get", {}).get("parameters", [])
        )
        if fields:
            needs_token = not theirs.get("x-vault-unauthenticated")
            rows[path[1:]] = Row(path[1:], fields, "get" in theirs and not is_list, "patch" in theirs, needs_token)
    return rows


def without_names(path: str) -> str:
    return re.sub(r"\{.*?\}", "{}", path)


def body_fields(document: Json, operations: Json) -> Json:
    schema = operations.get("post", {}).get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
    if "$ref" in schema:
        schema = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
    return schema.get("properties", {})
