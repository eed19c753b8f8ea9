"""Writes scenarios into a folder: each condition at the leader, at a follower and on all nodes, and each pair."""

import itertools
import json
import sys
from pathlib import Path

Step = dict[str, object]

# The steps that cause a condition, and those that repair the machine. `follow-advice` does the rest of the remedy.
# Only a transfer reveals a damaged snapshot, so the test in `crates/raft/src/own_conditions.rs` has its pairs.
CONDITIONS: dict[str, tuple[list[Step], list[Step]]] = {
    "disk-error": ([{"do": "failing-disk", "calls": "write"}], [{"do": "heal-disk"}]),
    "log-damaged": ([{"do": "crash"}, {"do": "rot", "path": "/log/"}, {"do": "start", "sealed": True}], []),
    "log-deleted": ([{"do": "break-dependency", "part": "raft-log", "failure": "deleted"}], []),
    "sealed": ([{"do": "stop"}, {"do": "start", "sealed": True}], []),
    "disk-full": ([{"do": "nearly-full-disk"}], [{"do": "heal-disk"}]),
    "no-audit": ([{"do": "full-audit-disk"}], [{"do": "heal-audit"}]),
    "disk-stuck": ([{"do": "stuck-disk"}], [{"do": "heal-disk"}]),
    "unreachable": ([{"do": "block-port"}], []),
    "wrong-clock": ([{"do": "clock-back", "by": "10m"}], [{"do": "clock-ahead", "by": "10m"}]),
}

# On a majority, these conditions destroy acknowledged writes. `fault+raft-log+deleted+all` restores a backup then.
DAMAGE = {"log-damaged", "log-deleted"}

# A node with one of these conditions helps no new leader to commit a write.
NO_QUORUM = {"disk-error", "disk-full", "disk-stuck", "unreachable"} | DAMAGE


def sound_voter_leads(faults: dict[str, str]) -> bool:
    """Returns whether a sound voter has a quorum. A node needs two right clocks to know that its own is wrong."""
    kinds = list(faults.values())
    is_clock_unknown = faults.get("head") == "wrong-clock" and faults.get("next") in ("wrong-clock", "unreachable", "log-damaged")
    return "all" not in faults and sum(kind in NO_QUORUM for kind in kinds) < 2 and not is_clock_unknown


def list_steps(faults: dict[str, str]) -> list[Step]:
    steps: list[Step] = [
        {"do": "choose", "who": "leader", "as": "head"},
        {"do": "choose", "who": "other:head", "as": "next"},
    ]
    for who, kind in faults.items():
        if kind == "log-damaged":
            # A new member has no synced entries yet.
            steps.append({"do": "wait", "for": "4s"})
        steps += [{**step, "who": who} for step in CONDITIONS[kind][0]]
        steps.append({"do": "wait", "for": "12s"})
    if sound_voter_leads(faults):
        steps.append({"do": "progress", "who": "others:head,next", "within": "10s"})
        # A node with a damaged log refuses to start.
        running = [who for who, kind in faults.items() if kind != "log-damaged"]
        steps += [{"do": "call", "who": who, "request": "GET sys/health", "status": [429, 474, 503]} for who in running]
        steps += [{"do": "start-probe"}, {"do": "wait", "for": "5s"}, {"do": "expect-elections", "count": 0}]
    steps += [{**step, "who": who} for who, kind in faults.items() for step in CONDITIONS[kind][1]]
    return [
        *steps,
        {"do": "heal-links"},
        {"do": "follow-advice", "who": "all", "within": "60s"},
        {"do": "progress", "who": "all", "within": "20s"},
    ]


def write_scenario(folder: Path, faults: dict[str, str]) -> None:
    name = "-and-".join(f"{kind}-at-{who}" for who, kind in faults.items())
    lines = [
        f'name = "{name}"',
        'about = "A sound voter leads if it can, and the remedy repairs the cluster"',
        'audit = ["file"]',
        "stalls = false",
        'load = { clients = 2, pause_max = "300ms" }',
    ]
    for step in list_steps(faults):
        lines += ["[[step]]", *(f"{key} = {json.dumps(value)}" for key, value in step.items())]
    (folder / f"{name}.toml").write_text("\n".join(lines) + "\n")


def main() -> None:
    folder = Path(sys.argv[1])
    folder.mkdir(parents=True, exist_ok=True)
    for who, kind in itertools.product(["head", "next", "all"], CONDITIONS):
        if who != "all" or kind not in DAMAGE:
            write_scenario(folder, {who: kind})
    for first, second in itertools.product(CONDITIONS, repeat=2):
        if not {first, second} <= DAMAGE:
            write_scenario(folder, {"next": first, "head": second})


if __name__ == "__main__":
    main()
