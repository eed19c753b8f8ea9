"""Prints the grave faults, and fails if one has no exception."""

import sys
import tomllib
from pathlib import Path


def main() -> None:
    faults = tomllib.loads(Path("docs/security/known-faults.toml").read_text(encoding="utf-8")).get("fault", [])
    grave = [fault for fault in faults if fault["gravity"] == "grave"]
    for fault in grave:
        print(f"{fault['feature']}. {' '.join(fault.get('exception', 'OPEN').split())}")
    sys.exit(any("exception" not in fault for fault in grave))


if __name__ == "__main__":
    main()
