"""The packed server, which the later parts test."""

import re
import subprocess
from pathlib import Path

from results import Result


def has_same_program(server: Result, folder: Path) -> bool:
    """Returns whether the files in the folder are unchanged, and have the program that the part `server` has built."""
    if subprocess.run(["sha256sum", "--check", "--status", "SHA256SUMS"], cwd=folder, check=False).returncode:
        return False
    # The part `release` packs the program again. Its deb and rpm differ, because their manual has a newer page of results.
    archive = next(line for line in server.lines if line.endswith(".tar.gz"))
    return archive in (folder / "SHA256SUMS").read_text(encoding="utf-8").splitlines()


def unpack_server(server: Result, dist: Path, into: Path) -> Path:
    """Returns the program of the deb."""
    if not dist.is_dir() or not has_same_program(server, dist):
        raise SystemExit(f"qualify: {dist}/ lacks the files that the part `server` has built. Copy those, or repeat that part.")
    package = next(line.split()[1] for line in server.lines if re.search(r" holdfast_.*\.deb$", line))
    subprocess.run(["dpkg-deb", "--extract", dist / package, into], check=True)
    return into / "usr/bin/holdfast"
