"""Runs one part of the checks of plugins. `ci/plugins` passes its name and the folder of the built plugins."""

import os
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

import faults
import own
import published
import rates
from runner import isolated_folder, run_checks
from world import World

OWN = [check for module in (own, faults) for name, check in vars(module).items() if name.startswith("check_")]

# The plugins of each part, and its checks.
PARTS: dict[str, tuple[list[str], list[Callable[[World], None]]]] = {
    "own": (["current"], OWN),
    "old": (["old"], [published.compare_old_protocol]),
    "real": ([published.JWT, published.KV, published.REDIS], [published.compare_jwt, published.compare_kv, published.compare_redis]),
    "rates": (["current"], [rates.compare_rates]),
}


def run_in_world(check: Callable[[World], None], world: World) -> None:
    try:
        check(world)
    finally:
        for cluster in world.clusters:
            cluster.__exit__()


def main() -> None:
    programs, checks = PARTS[sys.argv[1]]
    with isolated_folder("plugins") as folder:
        worlds = {check.__name__: partial(run_in_world, check, World(folder, Path(sys.argv[2]), programs, [])) for check in checks}
        run_checks(worlds, os.environ.get("HOLDFAST_ONLY", ""))


main()
