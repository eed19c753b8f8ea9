"""The services by name, from the folders of tests/backends. CI takes them in this order."""

import sys
from importlib import import_module
from pathlib import Path

from service import Service

TESTS = Path(__file__).resolve().parents[1]
sys.path.append(str(TESTS))

SERVICES: dict[str, type[Service]] = {}
for path in sorted([*TESTS.glob("backends/*/accounts.py"), *TESTS.glob("backends/*/accounts/")]):
    SERVICES |= import_module(f"backends.{path.parent.name}.accounts").SERVICES
