"""Runs the parts of a qualification on the last commit, and writes their page. It stops at the first failure."""

import argparse
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import page
import results
from package import unpack_server
from parts import MINUTES_MAX, PARTS, Part
from results import Result

RESULTS, PAGE, OUTPUT = Path("ci/qualification.json"), Path("docs/qualification.md"), Path("dist/qualification.log")
SERVER_SOURCES = ["Cargo.toml", "Cargo.lock", "build.rs", ".cargo", "src", "crates", "console"]


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], text=True).strip()


def hash_sources() -> str:
    return hashlib.sha256(git("ls-tree", "HEAD", *SERVER_SOURCES).encode()).hexdigest()[:12]


def run_command(part: Part, environment: dict[str, str], log: Path) -> bool:
    with log.open("wb") as output:
        command = ["timeout", "--verbose", "--kill-after=1m", f"{MINUTES_MAX}m", "bash", "-euo", "pipefail", "-c", part.command]
        process = subprocess.Popen(command, env=os.environ | environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        try:
            return process.wait() == 0
        finally:
            # `timeout` has its own process group, which Ctrl-C does not reach.
            process.terminate()


def run_part(part: Part, known: dict[str, Result]) -> Result:
    if changed := git("status", "--porcelain", "--", ".", f":!{RESULTS}", f":!{PAGE}"):
        sys.exit(f"qualify: a result must belong to a commit. Commit these changes first:\n{changed}")
    if part.needs_package and not ("server" in known and known["server"].has_passed):
        sys.exit(f"qualify: `{part.name}` needs the package. Run `ci/qualify profile server` first.")
    commit, sources, began = git("rev-parse", "--short=12", "HEAD"), hash_sources(), time.monotonic()
    # Benchmarks need a real disk, and servers under other users must reach the program.
    work = Path(tempfile.mkdtemp(prefix=f"qualify-{part.name}-", dir="/var/tmp"))
    work.chmod(0o755)
    environment = {"WORK": str(work), "HOLDFAST_FAILURES": str(work), "HOLDFAST_NEEDS_ALL": "1"}
    if part.needs_package:
        environment["HOLDFAST_TESTED_PROGRAM"] = str(unpack_server(known["server"], OUTPUT.parent, work / "package"))
        sources = known["server"].sources
    print(f"== {part.name}: running; its output goes to {work}/log")
    has_passed = run_command(part, environment, work / "log")
    lines = [line.strip() for line in (work / "log").read_text(errors="replace").splitlines() if re.search(part.shown, line)]
    result = Result(commit, sources, has_passed, round(time.monotonic() - began), lines)
    if part.runs:
        result = results.add_runs(known.get(part.name), result)
    if result.has_passed:
        shutil.rmtree(work)
    print(f"== {part.name}: {'ok' if result.has_passed else 'FAILED'}, {result.seconds} s")
    return result


def complete_part(part: Part) -> bool:
    """Stores the result after each command, so that an interruption loses only that one."""
    while True:
        result = run_part(part, results.read(RESULTS))
        # Another call may have finished a part meanwhile.
        known = results.read(RESULTS) | {part.name: result}
        results.write(RESULTS, known)
        PAGE.write_text(page.render(known), encoding="utf-8")
        if OUTPUT.parent.is_dir():
            OUTPUT.write_text(page.render_output(known), encoding="utf-8")
        if not result.has_passed or results.is_complete(part, result):
            return result.has_passed


def main() -> None:
    parser = argparse.ArgumentParser(prog="ci/qualify", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all that have not passed on the present sources")
    parser.add_argument("--missing", action="store_true", help="also skip the parts that have passed on other sources")
    parser.add_argument("--keep-going", action="store_true", help="go on after a failure")
    parser.add_argument("--list", action="store_true", help="only print the parts and their results")
    options, known = parser.parse_args(), results.read(RESULTS)
    if unknown := set(options.parts) - {part.name for part in PARTS}:
        parser.error(f"there is no part {', '.join(sorted(unknown))}; --list shows all")
    if options.list:
        print(*(page.format_row(part, known.get(part.name)) for part in PARTS), f"present sources: {hash_sources()}", sep="\n")
        return
    # These variables would replace the program that a result claims to be about.
    for name in ("HOLDFAST_TESTED_PROGRAM", "HOLDFAST_SERVER", "HOLDFAST_BUILT"):
        os.environ.pop(name, None)
    sources = None if options.missing else hash_sources()
    due = options.parts or [part.name for part in PARTS if not results.is_complete(part, known.get(part.name), sources)]
    outcomes = (complete_part(part) for part in PARTS if part.name in due)
    sys.exit(not all(list(outcomes) if options.keep_going else outcomes))


main()
