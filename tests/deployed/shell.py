"""Commands, waits and reports, and the folders that `run` has chosen."""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TOOLS, FILES, PREVIOUS, WORK, LOGS = (Path(os.environ[name]) for name in ("TOOLS", "FILES", "PREVIOUS", "WORK", "LOGS"))
PART = sys.argv[1]
BEGIN = time.monotonic()


class Failure(Exception):
    pass


def run(script: str, prefix: Sequence[str] = ()) -> str:
    """Returns the standard output. The script fails with its first failing command, even within a pipe."""
    command = [*prefix, "bash", "-eo", "pipefail", "-c", script]
    ended = subprocess.run(command, capture_output=True, text=True, errors="replace", timeout=900, check=False)
    if ended.returncode:
        raise Failure(f"exit code {ended.returncode} of:\n{script[-1500:]}\n{ended.stdout[-1500:]}{ended.stderr[-2500:]}")
    return ended.stdout.strip()


def wait_for(name: str, probe: Callable[[], T], seconds: int = 240) -> T:
    """Returns the first true result."""
    deadline, reason = time.monotonic() + seconds, "the condition is false"
    while time.monotonic() < deadline:
        try:
            if result := probe():
                return result
        except (Failure, OSError) as error:
            reason = str(error)
        time.sleep(1)
    raise Failure(f"waited {seconds} s for {name}: {reason}")


def expect(words: str, text: str) -> None:
    if words not in text:
        raise Failure(f"expected {words!r} in:\n{text}")


def report(text: str) -> None:
    print(f"{time.monotonic() - BEGIN:4.0f} s {PART}: {text}")
