"""Causes incidents on real processes, and checks that `holdfast-sim reproduce` tells and reproduces each one.

A scenario names the nodes of each fault after the kind that must be told (`as = "killed"`). The true outage is the one that the
scenario's client measured. `reproduce` gets only the bundles, one of each machine.
"""

import argparse
import json
import os
import subprocess
import sys
from pathlib import Path

from truth import Json, events, injections, is_told

SCENARIOS = Path(__file__).parent / "scenarios"
SKIPPED = 77
# A busy machine really causes these faults, so it is no error to tell them.
OVERLOAD = {"frozen", "slow-disk", "stuck-disk", "bad-network"}
# The other configuration that must prevent most of the outage.
REMEDIES = {"quorum-loss": "five-nodes", "kms-outage": "second-kms", "full-audit-disk": "second-audit-device"}


def has_symptom(incident: Json) -> bool:
    return any(incident["symptom"][key] for key in ("outage", "node_outage", "is_rollback", "errors"))


def judge(name: str, trace: Path, report: Json) -> list[str]:
    """Prints the outages, and returns what is wrong."""
    if not report["is_reproduced"]:
        return [report["verdict"]]
    real, simulated, control = report["real"], report["simulated"], report["without_faults"]
    wrong = list(simulated["violations"])
    true_faults = {(it.name.split(".")[0], node) for it in injections(trace) for node in it.nodes}
    for side, faults in (("real", real["faults"]), ("simulated", simulated["incident"]["faults"])):
        wrong += [f"the {side} timeline lacks: {kind} {node}" for kind, node in true_faults if not is_told(faults, [kind], node, None)]
    told = {(fault["kind"], node) for fault in real["faults"] for node in fault["nodes"] if fault["kind"] not in OVERLOAD}
    wrong += [f"told, but not caused: {kind} {node}" for kind, node in told - true_faults]

    true_ms = next(int(text.split()[1]) for _, text in events(trace, "world world") if text.startswith("outage "))
    outage = real["symptom"]["outage"]
    if name == "killed-leader" and real["symptom"]["node_outage"]:
        _, outage = real["symptom"]["node_outage"]
    outages = {"told": outage["to"] - outage["from"] if outage else 0, "simulated": simulated["outage_ms"]}
    wrong += [f"the {side} outage is too far off" for side, ms in outages.items() if abs(ms - true_ms) > max(true_ms / 5, 1000)]
    if has_symptom(real) == (name == "rolling-restart"):
        wrong.append(f"the symptom is {real['symptom']}")
    if control:
        outages["without faults"] = control["outage_ms"]
        if has_symptom(control["incident"]):
            wrong.append("the run without faults has a symptom")
    outages |= {it["scenario"]: min(it["outages_ms"], default=true_ms) for it in report["alternatives"]}
    if name in REMEDIES and outages[REMEDIES[name]] > true_ms / 2:
        wrong.append(f"{REMEDIES[name]} does not help")
    print(f"{name}: seed {simulated['seed']}, outage in ms: real {true_ms},", ", ".join(f"{side} {ms}" for side, ms in outages.items()))
    return wrong


def check(name: str, options: argparse.Namespace) -> list[str]:
    folder = options.into / f"{name}-1"
    if not (options.reuse and folder.exists()):
        server = os.environ.get("HOLDFAST_SERVER", options.programs / "holdfast")
        command = [options.programs / "holdfast-chaos", "run", SCENARIOS / f"{name}.toml", "--alone", "--server", server]
        caused = subprocess.run([*command, "--into", options.into], capture_output=True, text=True, check=False)
        if caused.returncode == SKIPPED and not os.environ.get("HOLDFAST_NEEDS_ALL"):
            print(caused.stdout, end="")
            return []
        if caused.returncode != 0:
            return [caused.stdout + caused.stderr]
    command = [options.programs / "holdfast-sim", "reproduce", *sorted(folder.glob("*.bundle")), "--jobs=1"]
    command += ["--into", folder / "reproduced"] + ([] if name in REMEDIES else ["--no-alternatives"])
    told = subprocess.run(command, capture_output=True, text=True, check=False)
    (folder / "told.txt").write_text(told.stdout + told.stderr)
    if told.returncode != 0:
        return [told.stdout + told.stderr]
    wrong = judge(name, folder / "trace.txt", json.loads((folder / "reproduced/report.json").read_text()))
    return [*wrong, told.stdout] if wrong else []


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=sorted(path.stem for path in SCENARIOS.glob("*.toml")))
    parser.add_argument("--programs", type=Path, required=True, help="folder with holdfast, holdfast-sim and holdfast-chaos")
    parser.add_argument("--into", type=Path, required=True, help="folder that keeps the bundles, traces and pages")
    parser.add_argument("--reuse", action="store_true", help="take the bundles of an earlier run")
    options = parser.parse_args()
    code = 0
    for name in options.names:
        for problem in check(name, options):
            print(f"{name}: FAILED: {problem}", flush=True)
            code = 1
    return code


if __name__ == "__main__":
    sys.exit(main())
