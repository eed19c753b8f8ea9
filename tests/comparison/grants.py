"""Uses the same roles at both servers, compares the verdicts and what was granted, and shrinks each difference."""

import json
import random
import time
from dataclasses import replace

from compare import Comparison
from excuses import Finding
from report import Report, describe_finding
from rows import Row
from runner import Recording, Runner, substitute
from samples import parse_steps
from servers import Json
from subjects import Draw, Subject

POLICIES = ("policies", "identity_policies")
GRANTED = {
    "auth": (*POLICIES, "lease_duration", "renewable", "token_type", "orphan"),
    "data": (*POLICIES, "bound_cidrs", "num_uses", "period", "explicit_max_ttl", "certificate", "signed_key", "username", "capabilities"),
}


def verdict(status: int, body: Json) -> str:
    if not 200 <= status < 300:
        return "refused"
    return "second factor" if (body.get("auth") or {}).get("mfa_requirement") else "granted"


def granted(body: Json) -> Json:
    found = {name: body[part].get(name) or None for part, names in GRANTED.items() if body.get(part) for name in names}
    return {name: sorted(value) if isinstance(value, list) else value for name, value in found.items()}


class GrantComparison:
    def __init__(self, subject: Subject, runners: list[Runner], report: Report, shows_answers: bool) -> None:
        self.subject, self.runners, self.report, self.shows_answers = subject, runners, report, shows_answers
        self.steps = parse_steps(subject.steps)
        self.scopes = [runner.material | {"subject": subject.name} for runner in runners]
        # The shrunk cases that differ. A random case avoids them, so that they hide no other difference.
        self.causes: list[Draw] = []
        self.granted_draws: list[Draw] = [{}]
        self.runs = self.refusals = 0
        for runner, scope in zip(runners, self.scopes):
            runner.run_steps(parse_steps(subject.setup), scope)

    def run(self, draw: Draw) -> list[Recording]:
        self.runs += 1
        recordings = []
        for runner, shared in zip(self.runners, self.scopes):
            scope = shared | {"name": f"{self.subject.name}{self.runs}"}
            recordings.append(runner.run_steps(self.steps, scope | substitute(self.subject.groups(draw), scope)))
        return recordings

    def first_difference(self, vault: Recording, own: Recording) -> Finding | None:
        for step, theirs in vault.answers.items():
            ours = own.answers.get(step, (404, {}))
            found = Finding("grant", self.subject.name, [], step, verdict(*theirs), verdict(*ours))
            # TLS may refuse a client's certificate before there is a status.
            if ours[0] in (0, 500) and not (step == "login" and self.subject.name == "cert" and ours[0] == 0):
                return replace(found, own="crash")
            if step.startswith(("_", "cleanup")):
                continue
            if found.peer != found.own:
                return found
            if found.peer == "second factor":
                break
            if found.peer == "granted" and step not in ("write", "change"):
                for pointer, peer, value in Comparison(vault, own).compare("", granted(theirs[1]), granted(ours[1])):
                    return replace(found, at=f"{step} {pointer}", peer=peer, own=value)
        return None

    def compare(self, draw: Draw) -> bool:
        """Returns whether Vault refuses a step."""
        recordings = self.run(draw)
        is_refused = any(verdict(*answer) == "refused" for step, answer in recordings[0].answers.items() if step[0] != "_")
        self.report.cases += 1
        self.refusals += is_refused
        if found := self.first_difference(*recordings):
            self.shrink_and_report(draw, found, recordings)
        # A drawn `change` would undo an `update`, and so only repeat the change of that field under another name.
        elif not is_refused and not any(key.startswith("update.") for key in draw):
            self.granted_draws.append(draw)
        return is_refused

    def shrink_and_report(self, draw: Draw, found: Finding, recordings: list[Recording]) -> None:
        for key in list(draw):
            smaller = {name: value for name, value in draw.items() if name != key}
            answers = self.run(smaller)
            other = self.first_difference(*answers)
            if other and other.at == found.at and (other.own == "refused") == (found.own == "refused"):
                self.shrink_and_report(smaller, other, answers)
                return
        self.causes.append(draw)
        found = replace(found, inputs=[f"{key}={json.dumps(value)}" for key, value in sorted(draw.items())])
        self.report.judge(found)
        if self.shows_answers and not self.report.excuse_for(found):
            errors = [recording.answers.get(found.at, (0, {}))[1].get("errors") for recording in recordings]
            print(describe_finding(found), *filter(None, errors))

    def compare_lists(self, row: Row) -> None:
        subject, problems = self.subject, self.report.problems
        if self.compare({}):
            problems.append(f"{subject.name}: Vault refuses the base: {self.run({})[0].answers}")
        problems += [f"{subject.name}: Vault does not refuse {draw}" for draw in subject.refused if not self.compare(draw)]
        problems += [f"{subject.name}: {name} needs a refused use or a reason" for name in subject.untested_restrictions(list(row.fields))]

    def compare_random(self, source: random.Random) -> None:
        draw = self.subject.random_draw(source)
        if source.random() < 0.75:
            # Most independent draws are refused for several reasons. The cases beside a granted one lie on the border.
            draw = source.choice(self.granted_draws) | dict(source.sample(list(draw.items()), 2))
        for cause in self.causes:
            if cause and cause.items() <= draw.items():
                del draw[source.choice(list(cause))]
        self.compare(draw)


def compare_grants(comparison: GrantComparison, row: Row, seed: int, count: int, share_of_cells: float) -> None:
    subject, report = comparison.subject, comparison.report
    source, cases_before, started = random.Random(f"{seed} {subject.name}"), report.cases, time.monotonic()
    comparison.compare_lists(row)
    for draw in (*subject.single_values(), *subject.blanked_restrictions()):
        if source.random() < share_of_cells:
            comparison.compare(draw)
    for _ in range(count):
        comparison.compare_random(source)
    report.counts.append(
        f"{subject.name}: {report.cases - cases_before} cases in {time.monotonic() - started:.0f} s, {count} of them random; "
        f"Vault refused a step of {comparison.refusals}."
    )
