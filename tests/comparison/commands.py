"""Runs each command that both programs have, and compares output and exit code. `commands.txt` has the cases."""

import base64
import os
import re
import shlex
import subprocess
import tomllib
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from command_output import Output, differences
from excuses import Finding
from report import Report
from samples import FOLDER, matches
from servers import Server

FORMATS = ("table", "json", "yaml")
FIRST_PORT = 25100
SCRIPT_SECONDS = 900
# Without its collector, Vault's client starts faster.
ENVIRONMENT = {"GOGC": "off", "USER": "ann", "AWS_EC2_METADATA_DISABLED": "true"}
PRELUDE = """
setup() { VAULT_FORMAT=table "$OWN_PROGRAM" "$@"; }
until_ok() { for _ in $(seq 600); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done; return 1; }
last() { grep -oE -- "$1" "$LAST" | sed -n "${2:-1}p"; }
UUID='[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}' TOKEN='(hvs|s)\\.[A-Za-z0-9_-]{20,}'
share() { grep -oE '[A-Za-z0-9+/=]+' "$LAST" | awk 'length == 44' | sed -n "$1p"; }
"""


@dataclass
class Script:
    name: str
    server: str
    formats: list[str]
    # The format in which CI runs the script.
    sampled: str | None
    lines: list[str] = field(default_factory=list)

    @property
    def cases(self) -> list[str]:
        return [line for line in self.lines if not line.startswith("+ ")]


def read_scripts() -> list[Script]:
    scripts: list[Script] = []
    for line in (FOLDER / "commands.txt").read_text().splitlines():
        if line.startswith("== "):
            name, server, *formats = line.split()[1:]
            sampled = next((word.rstrip("!") for word in formats if word.endswith("!")), None)
            scripts.append(Script(name, server, [word.rstrip("!") for word in formats], sampled))
        elif line and not line.startswith("#"):
            scripts[-1].lines.append(line)
    return scripts


def read_help(program: str, command: str) -> tuple[bool, list[str]]:
    """Returns whether the command runs by itself, and the commands below it."""
    result = subprocess.run([program, *command.split(), "-h"], env=ENVIRONMENT, capture_output=True, text=True, check=False)
    text = result.stdout + result.stderr
    lists = re.findall(r"^(?:Subcommands|Common commands|Other commands):\n((?:    .*\n?)+)", text, re.MULTILINE)
    names = re.findall(r"^    ([a-z][\w-]*)", "".join(lists), re.MULTILINE)
    return not names or "Options:" in text, [f"{command} {name}".strip() for name in names]


def shared_commands(vault: str, own: str, group: str = "") -> list[str]:
    runs, below = read_help(own, group)
    in_vault = read_help(vault, group)[1] if below else []
    shared = [command for name in below if name in in_vault for command in shared_commands(vault, own, name)]
    return [group, *shared] if runs else shared


def split_case(case: str, commands: list[str]) -> tuple[str, str]:
    """Returns the command of a case, and the rest of its line."""
    before, _, words = case.partition("vault ")
    command = max((name for name in commands if f"{words} ".startswith(f"{name} ")), key=len, default="")
    return command, f"{before}{words.removeprefix(command).strip()}"


@dataclass
class Run:
    """A script in one format, with one of the two programs as its client and a new Holdfast as its server."""

    script: Script
    output_format: str
    client: str
    own: str
    folder: Path
    port: int
    material: dict[str, str]

    def execute(self) -> list[Output]:
        server = Server(self.own, self.port, self.folder, self.material)
        try:
            self.start(server)
            self.run_lines(server)
        finally:
            server.stop()
        return [self.read_output(number) for number in range(len(self.script.cases))]

    def start(self, server: Server) -> None:
        match self.script.server:
            case "memory" | "raft":
                server.start(with_raft=self.script.server == "raft")
            case "new":
                server.spawn(True)
            case "new-auto-seal":
                key, config = base64.b64encode(os.urandom(32)).decode(), self.folder / "seal.hcl"
                config.write_text(f'seal "static" {{\n current_key_id = "1"\n current_key = "{key}"\n}}\n')
                server.spawn(True, f"-config={config}")
            case unknown:
                raise ValueError(f"commands.txt: no server is called {unknown}")

    def run_lines(self, server: Server) -> None:
        home = self.folder / "home"
        (home / "bin").mkdir(parents=True)
        # Under this name, Holdfast prints the same name as Vault.
        (home / "bin/vault").symlink_to(self.client)
        (home / "key.asc").write_text(tomllib.loads((FOLDER / "../it/fixtures/pgp.toml").read_text())["ann"])
        lines, number = [PRELUDE], 0
        for line in self.script.lines:
            if line.startswith("+ "):
                lines.append(f"eval {shlex.quote(line[2:])} || {{ echo {shlex.quote(line)} >&2; exit 1; }}")
            else:
                stem = f"../{number}"
                lines.append(f"eval {shlex.quote(line)} >{stem}.out 2>{stem}.err; echo $? >{stem}.exit; LAST={stem}.out")
                number += 1
        environment = ENVIRONMENT | {
            "PATH": f"{home}/bin:{os.environ['PATH']}",
            "HOME": str(home),
            "OWN_PROGRAM": self.own,
            "VAULT_ADDR": server.url,
            "VAULT_TOKEN": server.root_token,
            "VAULT_FORMAT": self.output_format,
            "UNSEAL_KEY": server.unseal_key,
        }
        command = ["bash", "-o", "pipefail", "-c", "\n".join(lines)]
        result = subprocess.run(
            command, cwd=home, env=environment, input="", capture_output=True, text=True, timeout=SCRIPT_SECONDS, check=False
        )
        if result.returncode:
            raise RuntimeError(f"commands.txt: {self.script.name} stops with {self.client} as {self.output_format}: {result.stderr}")

    def read_output(self, number: int) -> Output:
        def read(ending: str) -> str:
            text = (self.folder / f"{number}.{ending}").read_text(errors="replace").replace(str(self.folder), "FOLDER")
            return re.sub(rf":{self.port // 10}\d\b", ":PORT", text)

        return Output(read("exit").strip(), read("out"), read("err"))


def select_scripts(patterns: list[str], is_fixed: bool) -> list[tuple[Script, str]]:
    """Returns scripts with their formats. Patterns name a script as `commands/NAME`."""
    scripts = [script for script in read_scripts() if matches(f"commands/{script.name}", patterns)]
    return [(script, name) for script in scripts for name in script.formats if not is_fixed or name == script.sampled]


def compare_commands(chosen: list[tuple[Script, str]], vault: str, own: str, folder: Path, keys: dict[str, str], report: Report) -> None:
    scripts, commands = read_scripts(), shared_commands(vault, own)
    covered = {(split_case(case, commands)[0], name) for script in scripts for case in script.cases for name in script.formats}
    for command in commands:
        if missing := [name for name in FORMATS if (command, name) not in covered]:
            report.problems.append(f"commands.txt has no case for `{command}` as {', '.join(missing)}")
    if unknown := [case for script in scripts for case in script.cases if not split_case(case, commands)[0]]:
        report.problems.append(f"commands.txt has cases without a command of both programs: {unknown}")

    jobs = enumerate((script, name, client) for script, name in chosen for client in (vault, own))
    runs = [Run(*job, own, folder / f"commands-{index}", FIRST_PORT + 10 * index, keys) for index, job in jobs]
    with ThreadPoolExecutor(2) as pool:
        results = [pool.submit(run.execute) for run in runs]
    compared: list[str] = []
    for (script, name), at_vault, at_own in zip(chosen, results[::2], results[1::2], strict=True):
        try:
            outputs = list(zip(script.cases, at_vault.result(), at_own.result(), strict=True))
        except RuntimeError as error:
            report.problems.append(str(error))
            continue
        for case, expected, found in outputs:
            command, arguments = split_case(case, commands)
            compared.append(command)
            inputs = arguments if "-format=" in arguments else f"-format={name} {arguments}".strip()
            for place, peer_value, own_value in differences(expected, found):
                report.judge(Finding("command", command, [inputs], place, peer_value, own_value))
    report.counts.append(f"Both programs have {len(commands)} commands; {len(compared)} runs compared {len(set(compared))} of them.")
