"""Compares the names, types and labels of the metrics that both servers publish in Prometheus' format."""

import re
import time
from dataclasses import dataclass, field

from excuses import Finding
from report import Report
from servers import Server

LABEL = re.compile(r'(\w+)="(?:[^"\\]|\\.)*"')
WAIT_SECONDS = 30
# Vault publishes these gauges by timers, so a complete scrape must wait for them.
PERIODIC = (
    "vault_token_count",
    "vault_token_count_by_auth",
    "vault_token_count_by_policy",
    "vault_token_count_by_ttl",
    "vault_secret_kv_count",
    "vault_identity_entity_count",
    "vault_expire_num_leases",
    "vault_autopilot_healthy",
)


@dataclass
class Family:
    type: str
    labels: set[str] = field(default_factory=set)


def scrape(server: Server) -> dict[str, Family]:
    families: dict[str, Family] = {}
    family = Family("untyped")
    for line in server.download("sys/metrics?format=prometheus").decode().splitlines():
        if line.startswith("# TYPE "):
            _, _, name, kind = line.split()
            family = families.setdefault(name, Family(kind))
        elif not line.startswith("#"):
            family.labels.update(LABEL.findall(line))
    return families


def await_metrics(server: Server, names: set[str]) -> dict[str, Family]:
    """Some metrics come from a timer. A name that is still missing at the deadline is missing in the result."""
    deadline = time.monotonic() + WAIT_SECONDS
    while names - (families := scrape(server)).keys() and time.monotonic() < deadline:
        time.sleep(0.5)
    return families


def compare_metrics(vault: Server, own: Server, report: Report) -> None:
    """Holdfast may have more metrics, but no further label, because that changes the result of a query."""
    theirs = await_metrics(vault, set(PERIODIC))
    if_missing = {name: Finding("metric", name, [], "name", family.type, "null") for name, family in theirs.items()}
    ours = await_metrics(own, {name for name, finding in if_missing.items() if not report.excuse_for(finding)})
    for name, expected in sorted(theirs.items()):
        if not (found := ours.get(name)):
            report.judge(if_missing[name])
            continue
        if found.type != expected.type:
            report.judge(Finding("metric", name, [], "type", expected.type, found.type))
        for label in sorted(expected.labels ^ found.labels):
            values = ("present" if label in family.labels else "null" for family in (expected, found))
            report.judge(Finding("metric", name, [], f"label {label}", *values))
    report.counts.append(f"Both servers have {len(theirs.keys() & ours.keys())} metrics; Vault has {len(theirs)}.")
