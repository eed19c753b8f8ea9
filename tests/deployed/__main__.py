"""Runs one part of `ci/deployed`, as the first process of the namespaces that `run` has created."""

import importlib
import os
import sys

import machine

if os.getpid() != 1:
    sys.exit("this would change the machine; run ci/deployed")
machine.create_network()
try:
    importlib.import_module(f"parts.{sys.argv[1]}").main()
finally:
    for booted in machine.BOOTED:
        booted.save_logs()
