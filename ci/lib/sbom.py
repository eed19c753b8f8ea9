"""`sbom.py PACKAGE PROGRAM SBOM LICENSES` writes the CycloneDX SBOM of a built program, and the licenses of all code in it."""

import json
import os
import re
import subprocess
import sys
import time
import tomllib
import uuid
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

Json = dict[str, Any]
# The direct dependencies of each component, by package URL.
Graph = dict[str, set[str]]
ROOT = Path(__file__).resolve().parents[2]
LICENSES = ROOT / "deploy/licenses"
NOTICE = re.compile(r"(licen[cs]e|copying|copyright|notice)(?!.*\.(rs|py|go|c|h)$)", re.IGNORECASE)
# Libraries in C and C++ that a crate brings along: name, license, and the file and pattern that give the version.
BUNDLED = {
    "librocksdb-sys": ("rocksdb", "Apache-2.0 AND BSD-3-Clause", "rocksdb/include/rocksdb/version.h", r"define ROCKSDB_[A-Z]{5} (\d+)"),
    "aws-lc-sys": ("aws-lc", None, "aws-lc/include/openssl/base.h", r'AWSLC_VERSION_NUMBER_STRING "(.*)"'),
    "libmimalloc-sys": ("mimalloc", "MIT", "mimalloc/include/mimalloc.h", r"define MI_MALLOC_VERSION +(\d)(\d\d?)(\d\d)\b"),
}
# These files of a crate cover no linked code. RocksDB offers the GPL and Apache 2.0, and Holdfast takes the latter.
UNUSED = re.compile(r"/librocksdb-sys-[^/]*/(rocksdb/(COPYING|.*/COPYING.A?GPL|docs/|third-party/gtest)|snappy/)")


@dataclass
class Component:
    name: str
    version: str
    license: str
    purl: str
    notices: list[str] = field(default_factory=list)
    checksum: str | None = None
    authors: list[str] = field(default_factory=list)

    def to_json(self) -> Json:
        hashes = {"hashes": [{"alg": "SHA-256", "content": self.checksum}]} if self.checksum else {}
        names = {"type": "library", "bom-ref": self.purl, "name": self.name, "version": self.version, "purl": self.purl}
        supplier = {"name": ", ".join(self.authors) or f"The authors of {self.name}"}
        return names | hashes | {"supplier": supplier, "licenses": [{"expression": self.license}]}


def run(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def generic(name: str, version: str, expression: str, notices: list[str]) -> Component:
    return Component(name, version, expression, f"pkg:generic/{name}@{version}", notices)


def crate_purl(name: str, version: str) -> str:
    return f"pkg:cargo/{name}@{version.replace('+', '%2B')}"


def dependency_graph(own: Component) -> Graph:
    """Our own crates count as one component. `cargo metadata` would add the features and dependencies of the whole workspace."""
    tree = run("cargo", "tree", "--quiet", "--locked", "--package", own.name, "--edges=normal,no-proc-macro", "--prefix=depth")
    graph: Graph = {}
    parents: list[str] = []
    for depth, name, version, folder in re.findall(r"^(\d+)(\S+) v(\S+)( \(/)?", tree, re.MULTILINE):
        purl = own.purl if folder else crate_purl(name, version)
        graph.setdefault(purl, set())
        del parents[int(depth) :]
        if parents and parents[-1] != purl:
            graph[parents[-1]].add(purl)
        parents.append(purl)
    return graph


def linked_crates(graph: Graph) -> list[Json]:
    host = run("rustc", "--print=host-tuple").strip()
    metadata = json.loads(run("cargo", "metadata", "--quiet", "--locked", "--format-version=1", f"--filter-platform={host}"))
    return [crate for crate in metadata["packages"] if crate["source"] and crate_purl(crate["name"], crate["version"]) in graph]


def standard_notice(crate: Json, expression: str, texts: Path) -> str:
    """For a crate without a license file: its authors, and the standard text of each license that it names."""
    files = [folder / f"{name}.txt" for name in re.findall(r"[\w.-]+", expression) for folder in (texts, LICENSES)]
    found = [file.read_text() for file in files if file.exists()]
    if not found:
        sys.exit(f"sbom: {crate['name']} has no license file, so {LICENSES} needs the text of {expression}")
    return "\n".join([f"Copyright {', '.join(crate['authors']) or 'the authors of ' + crate['name']}\n", *found])


def crate_components(graph: Graph, texts: Path) -> list[Component]:
    """Also adds the bundled libraries to the graph."""
    lock = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(entry["name"], entry["version"]): entry.get("checksum") for entry in lock}
    components = []
    for crate in linked_crates(graph):
        name, version, folder = crate["name"], crate["version"], Path(crate["manifest_path"]).parent
        # Old crates separate alternatives with a slash.
        expression = re.sub(r" */ *", " OR ", crate["license"])
        files = sorted(file for file in folder.rglob("*") if NOTICE.match(file.name) and file.is_file() and not UNUSED.search(str(file)))
        notices = [file.read_text(errors="replace") for file in files] or [standard_notice(crate, expression, texts)]
        purl = crate_purl(name, version)
        components.append(Component(name, version, expression, purl, notices, checksums[name, version], crate["authors"]))
        if name in BUNDLED:
            library, own_license, header, pattern = BUNDLED[name]
            parts = [part for found in re.finditer(pattern, (folder / header).read_text()) for part in found.groups()]
            if not parts:
                sys.exit(f"sbom: {folder / header} has no version of {library}; correct BUNDLED")
            components.append(generic(library, ".".join(part.lstrip("0") or "0" for part in parts), own_license or expression, notices))
            graph[purl].add(components[-1].purl)
    return components


def other_components(program: str, texts: Path) -> list[Component]:
    rust = [(texts / name).read_text() for name in ("MIT.txt", "Apache-2.0.txt")]
    components = [generic("rust-std", run("rustc", "--version").split()[1], "MIT OR Apache-2.0", rust)]
    # The console. Its bundle is committed, so its packages need not be installed.
    for path, entry in json.loads((ROOT / "console/package-lock.json").read_text())["packages"].items():
        if path and not entry.get("dev"):
            name, version = path.removeprefix("node_modules/"), entry["version"]
            notice = (LICENSES / f"{name}.txt").read_text()
            components.append(Component(name, version, entry["license"], f"pkg:npm/{name}@{version}", [notice]))
    if "libstdc++.so" not in run("objdump", "--private-headers", program):
        versions = re.findall(r"GCC: \(.*\) ([\d.]+)", run("readelf", "--string-dump=.comment", program))
        version = max(versions, key=lambda text: int(text.partition(".")[0]))
        notice = "The GCC Runtime Library Exception 3.1 lets this program include the library, under the program's own license."
        components.append(generic("libstdcxx", version, "GPL-3.0-or-later WITH GCC-exception-3.1", [notice]))
    return components


def licenses(own: Component, components: list[Component]) -> str:
    users: dict[str, dict[str, None]] = {}
    for component in [own, *components]:
        for notice in component.notices:
            users.setdefault(notice.strip(), {})[f"{component.name} {component.version} ({component.license})"] = None
    head = f"Copyright The Holdfast authors.\nEach section names code in {own.name}, and then gives its license.\n"
    return "\n".join([head, *("\n".join(["=" * 79, *names, "-" * 79, notice, ""]) for notice, names in users.items())])


def main(package: str, program: str, sbom: str, licenses_file: str) -> None:
    texts = Path(run("rustc", "--print=sysroot").strip(), "share/doc/rust/licenses")
    workspace = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]
    own = generic(package, workspace["version"], workspace["license"], [(ROOT / "LICENSE").read_text()])
    own.checksum = run("sha256sum", program).split()[0]
    graph, others = dependency_graph(own), other_components(program, texts)
    graph[own.purl].update(component.purl for component in others)
    # Equal programs of one commit must give equal files, so neither the time nor the serial number is that of this run.
    timestamp = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(int(os.environ["SOURCE_DATE_EPOCH"])))
    components = sorted(crate_components(graph, texts) + others, key=lambda component: component.purl)
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "serialNumber": uuid.uuid5(uuid.NAMESPACE_URL, f"{own.purl}?checksum=sha256:{own.checksum}").urn,
        "version": 1,
        "metadata": {"timestamp": timestamp, "authors": [own.to_json()["supplier"]], "component": own.to_json() | {"type": "application"}},
        "components": [component.to_json() for component in components],
        "dependencies": [{"ref": part.purl, "dependsOn": sorted(graph.get(part.purl, []))} for part in [own, *components]],
    }
    Path(sbom).write_text(json.dumps(document, indent=1) + "\n")
    Path(licenses_file).write_text(licenses(own, components))


if __name__ == "__main__":
    main(*sys.argv[1:])
