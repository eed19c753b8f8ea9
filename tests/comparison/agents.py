"""Generates an agent's file from the grammar of HCL 1, and compares what both agents render and which metrics they have."""

import random
import re
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from excuses import Finding
from report import Report
from servers import TIMEOUT_SECONDS, Server

PORT = 8102
TEMPLATES = 300
STRING_PARTS = (
    *("a", " ", "é", "$", "}", "#", "//", "/*", "'", "<<A", "%{a}"),
    *(rf"\{escape}" for escape in (*'abfnrtv\\"', "101", "x41", r"xc3\xa9", "u00e9", "U0001f600")),
    *("${a}", '${a:-"b"}', r"${a\n}", r"${\"a\"}", "${a{b} }", "${a\nb}", "$${a}"),
)
LINES = ("a", "a: b ", "", '"', r"\n", "${", "# a", "ENDS", "a END")
MARGINS = ("", " ", "  ", "  ", "    ", "\t")
SPACES = (" ", "\t", "\n", "\r\n", " # a\n", " // a\n", " /* a\n */ ")


class Grammar:
    def __init__(self, seed: int) -> None:
        self.source = random.Random(seed)

    def text(self) -> str:
        choice = self.source.choice
        if choice((True, False)):
            return '"a' + "".join(self.source.choices(STRING_PARTS, k=choice((1, 2, 4)))) + '"'
        dash, word = choice(("", "-")), choice(("END", "e_1"))
        lines = [choice(MARGINS) + line for line in ("a", *self.source.choices(LINES, k=choice((0, 1, 3))))]
        # Vault does not find the end of `<<-` without any indentation.
        return choice(("\n", "\r\n")).join([f"<<{dash}{word}", *lines, choice(MARGINS[len(dash) :]) + word, ""])

    def item(self, key: str, value: str) -> str:
        choice = self.source.choice
        sign = "" if value.startswith("{") else "="
        return choice((key, f'"{key}"')) + choice(SPACES) + sign + choice(SPACES) + value + choice(("", ",")) + choice(SPACES)

    def template(self, destination: str) -> str:
        optional = {
            "perms": ('"0600"', '"640"', "0600", "0440"),
            "backup": ("true", "false"),
            "function_denylist": ("[]", '["env"]', '[\n"env", # a\n"file",\n]'),
        }
        values = {key: self.source.choice(optional[key]) for key in self.source.sample(list(optional), 2)}
        values |= {"contents": self.text(), "destination": f'"{destination}"'}
        return self.item("template", "{" + "".join(self.item(*pair) for pair in self.source.sample(list(values.items()), 4)) + "}")


def run_agent(program: str, server: Server, folder: Path, templates: list[str]) -> tuple[list[str], set[str]]:
    """Returns the mode and the bytes of each file, and the agent's own metrics with their types."""
    folder.mkdir()
    (folder / "token").write_text(server.require("POST", "auth/token/create", {"ttl": "1h"})["auth"]["client_token"])
    (folder / "agent.hcl").write_text(f"""vault {{ address = "{server.url}" }}
        auto_auth {{ method "token_file" {{ config {{ token_file_path = "token" }} }} }}
        listener "tcp" {{ address = "127.0.0.1:{PORT}" tls_disable = true }}
        telemetry {{ prometheus_retention_time = "1h" disable_hostname = true }}
        template_config {{ lease_renewal_threshold = 0.5 max_connections_per_host = 0x10 }}
        {"".join(templates)}""")
    files = [folder / str(index) for index in range(len(templates))]
    with (folder / "log").open("w") as log:
        # The variable gives Vault's mode, as in the container image.
        env = {"HOME": str(folder), "HOLDFAST_TEMPLATE_PERMS": "0644"}
        agent = subprocess.Popen([program, "agent", "-config=agent.hcl"], cwd=folder, env=env, stdout=log, stderr=log)
    try:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while agent.poll() is None and time.monotonic() < deadline:
            with suppress(OSError):
                rendered = [f"{file.stat().st_mode:o} {file.read_bytes()!r}" for file in files]
                metrics = build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{PORT}/agent/v1/metrics?format=prometheus").read().decode()
                if "vault_agent_authenticated 1" in metrics and "vault_agent_auth_success" in metrics:
                    return rendered, set(re.findall(r"# TYPE (vault_agent_.*)", metrics))
            time.sleep(0.1)
        raise RuntimeError(f"{program} does not render all templates, or reports no login:\n{(folder / 'log').read_text()[-2000:]}")
    finally:
        agent.kill()
        agent.wait()


def compare_agents(vault: str, own: Server, seed: int, report: Report) -> None:
    grammar = Grammar(seed)
    templates = [grammar.template(str(index)) for index in range(TEMPLATES)]
    their_files, their_metrics = run_agent(vault, own, own.folder.parent / "vault-agent", templates)
    our_files, our_metrics = run_agent(own.program, own, own.folder.parent / "holdfast-agent", templates)
    report.cases += len(templates)
    for template, theirs, ours in zip(templates, their_files, our_files):
        if theirs != ours:
            report.judge(Finding("command", "agent", [repr(template)], "file", theirs, ours))
    for metric in their_metrics - our_metrics:
        report.judge(Finding("metric", metric.split()[0], [], "name", metric, "null"))
