"""Checks the contract of accounts on real servers."""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import contract
import faults
import move
from cluster import Cluster
from harness import Harness
from rates import compare_rates
from service import Service
from services import SERVICES


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("ci/accounts", description=__doc__)
    parser.add_argument("services", nargs="*", metavar="SERVICE", help=f"default: all of {', '.join(SERVICES)}")
    parser.add_argument("--only", default="", metavar="PATTERN", help="runs the checks whose names contain this regular expression")
    parser.add_argument("--turn", type=int, help="chooses one of the services, and a sample of the faults")
    parser.add_argument("--rates", action="store_true", help="measures creations and revocations beside Vault instead")
    parser.add_argument("--list", action="store_true", help="only prints the chosen services")
    parser.add_argument("--isolated", help=argparse.SUPPRESS)
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.services) - set(SERVICES):
        parser.error(f"unknown service {unknown.pop()}: expected one of {', '.join(SERVICES)}")
    # The services use fixed ports, and may mount over files of the system.
    if not arguments.list and not (arguments.isolated and os.getpid() == 1):
        parser.error("the suite needs the namespaces that ci/accounts creates")
    return arguments


def list_checks(service: Service) -> list[Callable[[Harness], None]]:
    shared = [check for module in (contract, faults, move) for check in module.list_checks(service)]
    return shared + [getattr(service, name) for name in dir(service) if name.startswith("check_")]


def run_checks(harness: Harness, pattern: str) -> bool:
    checks, passed = [check for check in list_checks(harness.service) if re.search(pattern, check.__name__)], 0
    for check in checks:
        began, verdict = time.monotonic(), "FAILED"
        try:
            check(harness)
            passed, verdict = passed + 1, "ok"
        except Exception:  # noqa: BLE001 - each client has its own errors, and the other checks must still run
            traceback.print_exc()
        print(f"{check.__name__.removeprefix('check_')}: {verdict}, {time.monotonic() - began:.0f} s")
    print(f"{passed} of {len(checks)} checks passed")
    return 0 < passed == len(checks)


def run_service(arguments: argparse.Namespace, folder: Path) -> bool:
    (folder / "service").mkdir()
    service = SERVICES[arguments.isolated](folder / "service")
    with ExitStack() as cleanup:
        cleanup.callback(service.stop)
        service.start()
        if arguments.rates:
            compare_rates(service)
            return True
        cluster = cleanup.enter_context(Cluster.of_holdfast(folder))
        cluster.initialize()
        return run_checks(Harness(cluster, service, arguments.turn), arguments.only)


def main() -> None:
    arguments = parse_arguments()
    if arguments.list:
        names = arguments.services or list(SERVICES)
        print(" ".join(names) if arguments.turn is None else names[arguments.turn % len(names)])
        return
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    folder, passed = Path(tempfile.mkdtemp(prefix="holdfast-accounts-")), False
    try:
        passed = run_service(arguments, folder)
    finally:
        if not passed:
            print(f"The logs are in {folder}")
    if not passed:
        sys.exit(1)
    shutil.rmtree(folder, ignore_errors=True)


main()
