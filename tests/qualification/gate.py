"""`gate.py [FILE]` prints the known faults by class, and fails if one is open or invalid."""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The manual and the gate read the list with the same rules.
sys.path.append(str(ROOT / "docs/book"))
sys.dont_write_bytecode = True

from known_faults import CLASSES, read_faults

PASSING_CLASSES = ("limit", "small")


def main(path: Path) -> None:
    faults = read_faults(path)
    for name in CLASSES:
        members = [fault for fault in faults if fault["class"] == name]
        print(f"{name}: {len(members)}")
        for fault in members:
            print(" ", *f"{fault['feature']}. {fault.get('reason', '')}".split())
    sys.exit(any(fault["class"] not in PASSING_CLASSES for fault in faults))


if __name__ == "__main__":
    main(Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "docs/security/known-faults.toml")
