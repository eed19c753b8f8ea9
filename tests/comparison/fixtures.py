"""Reads the shared files together with those of the backends (tests/backends/README.md)."""

import tomllib
from pathlib import Path

from servers import Json

FOLDER = Path(__file__).parent
BACKENDS = FOLDER.parent / "backends"


def merge(shared: Json, own: Json, file: Path) -> Json:
    if isinstance(shared, dict):
        return shared | {name: merge(shared.get(name), value, file) for name, value in own.items()}
    if isinstance(shared, list):
        return shared + own
    if shared is not None:
        raise ValueError(f"{file}: {own} would replace {shared}")
    return own


def read_merged(shared: Path) -> Json:
    """Reads a TOML file, and adds the files of the same name that backends have."""
    table = tomllib.loads(shared.read_text())
    for file in sorted(BACKENDS.glob(f"*/{shared.name}")):
        table = merge(table, tomllib.loads(file.read_text()), file)
    return table
