"""Sends the same requests to a plugin under Holdfast and under Vault, and expects the same answers."""

import difflib
import json
from collections.abc import Callable

from service import Json
from world import Answer, Server, World

# Fields that each server draws or dates. Only their presence counts.
DRAWN = {"accessor", "client_token", "entity_id", "lease_id", "password", "request_id", "token", "created_time", "creation_time"}
DRAWN |= {"updated_time", "deletion_time", "last_vault_rotation"}


class Transcript:
    def __init__(self, server: Server) -> None:
        self.server = server
        self.lines: list[str] = []

    def note(self, subject: str, value: Json) -> None:
        self.lines.append(f"{subject}: {json.dumps(mask(value), sort_keys=True)}")

    def send(self, method: str, path: str, body: Json = None, token: str | None = None, **headers: str) -> Json:
        answer = self.server.send(method, path, body, token, **headers)
        self.note(f"{method} {path}", vars(answer))
        return answer.body

    def status(self, method: str, path: str, body: Json = None, token: str | None = None) -> Answer:
        """For an answer whose words are the server's own."""
        answer = self.server.send(method, path, body, token)
        self.note(f"{method} {path}", answer.status)
        return answer

    def renew(self, token: str, **body: Json) -> None:
        # Vault calls the token of a login an orphan everywhere but in this answer.
        self.note("renewal", self.server.send("POST", "auth/token/renew-self", body, token).body["auth"] | {"orphan": True})


def mask(value: Json) -> Json:
    if isinstance(value, dict):
        return {name: bool(inner) if name in DRAWN else mask(inner) for name, inner in value.items()}
    return [mask(inner) for inner in value] if isinstance(value, list | tuple) else value


def compare(world: World, script: Callable[[Transcript], None]) -> None:
    transcripts = [Transcript(world.vault()), Transcript(world.holdfast())]
    for transcript in transcripts:
        transcript.server.cluster.initialize()
        script(transcript)
    differences = list(difflib.unified_diff(transcripts[0].lines, transcripts[1].lines, "Vault", "Holdfast", n=0, lineterm=""))
    assert not differences, "\n".join(["", *differences])
    print(f"{len(transcripts[0].lines)} answers are the same")
