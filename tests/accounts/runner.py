"""Runs the checks of a suite that has a network and a table of processes of its own."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def isolated_folder(suite: str) -> Iterator[Path]:
    """The folder stays after a failure."""
    # The suites use fixed ports, and may mount over files of the system. Their exit ends all processes in the namespace.
    if os.getpid() != 1:
        sys.exit(f"the suite needs the namespaces that ci/{suite} creates")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    folder = Path(tempfile.mkdtemp(prefix=f"holdfast-{suite}-"))
    try:
        yield folder
    except BaseException:
        print(f"The logs are in {folder}")
        raise
    shutil.rmtree(folder, ignore_errors=True)


def run_checks(checks: Mapping[str, Callable[[], None]], pattern: str = "") -> None:
    """Runs the checks whose names contain the regular expression, and exits unless all pass."""
    names, passed = [name for name in checks if re.search(pattern, name)], 0
    for name in names:
        began, verdict = time.monotonic(), "FAILED"
        try:
            checks[name]()
            passed, verdict = passed + 1, "ok"
        except Exception:  # noqa: BLE001 - each client has its own errors, and the other checks must still run
            traceback.print_exc()
        print(f"{name.removeprefix('check_')}: {verdict}, {time.monotonic() - began:.0f} s")
    print(f"{passed} of {len(names)} checks passed")
    if not 0 < passed == len(names):
        sys.exit(1)
