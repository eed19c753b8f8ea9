"""Runs the checks of one client. `ci/clients` passes its name and the folder of its build."""

import sys
from pathlib import Path

import cert_manager
import external_secrets
import libraries
from deployment import Deployment
from runner import isolated_folder, run_checks

CLIENTS = {
    "go": libraries.GoLibrary,
    "spring": libraries.Spring,
    "external-secrets": external_secrets.ExternalSecrets,
    "cert-manager": cert_manager.CertManager,
}


def main() -> None:
    """Runs the methods `check_*` in the order of their source."""
    with isolated_folder("clients") as folder, Deployment(folder) as deployment:
        client = CLIENTS[sys.argv[1]](deployment, Path(sys.argv[2]))
        run_checks({name: getattr(client, name) for name in vars(type(client)) if name.startswith("check_")})


main()
