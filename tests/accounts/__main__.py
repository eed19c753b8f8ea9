"""Checks the contract of accounts on real servers."""

import argparse
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import contract
import faults
import move
from cluster import Cluster
from harness import Harness
from rates import compare_rates
from runner import isolated_folder, run_checks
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
    return arguments


def list_checks(service: Service) -> list[Callable[[Harness], None]]:
    shared = [check for module in (contract, faults, move) for check in module.list_checks(service)]
    return shared + [getattr(service, name) for name in dir(service) if name.startswith("check_")]


def run_service(arguments: argparse.Namespace, folder: Path) -> None:
    (folder / "service").mkdir()
    service = SERVICES[arguments.isolated](folder / "service")
    with ExitStack() as cleanup:
        cleanup.callback(service.stop)
        service.start()
        if arguments.rates:
            compare_rates(service)
            return
        cluster = cleanup.enter_context(Cluster.of_holdfast(folder))
        cluster.initialize()
        harness = Harness(cluster, service, arguments.turn)
        run_checks({check.__name__: partial(check, harness) for check in list_checks(service)}, arguments.only)


def main() -> None:
    arguments = parse_arguments()
    if arguments.list:
        names = arguments.services or list(SERVICES)
        print(" ".join(names) if arguments.turn is None else names[arguments.turn % len(names)])
        return
    with isolated_folder("accounts") as folder:
        run_service(arguments, folder)


main()
