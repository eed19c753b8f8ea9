"""Collects the results, and prints the differences and the counts."""

from collections import defaultdict

from cases import Case
from compare import Difference
from excuses import Excuse, Finding
from rows import Row
from samples import reason_to_omit

SHOWN_CHARACTERS = 200


def describe(found: Difference) -> str:
    vault, own, detail = (text[:SHOWN_CHARACTERS] for text in (found.vault, found.own, found.detail.strip(" |")))
    return f"{found.place}: Vault {vault}, Holdfast {own}" + (f" ({detail})" if detail else "")


def describe_finding(found: Finding) -> str:
    place = " ".join([found.kind, found.scope, *found.inputs])
    return f"{place}: {found.at}: Vault {found.peer[:SHOWN_CHARACTERS]}, Holdfast {found.own[:SHOWN_CHARACTERS]}"


class Report:
    def __init__(self, excuses: list[Excuse]) -> None:
        self.excuses = excuses
        self.cases = self.excused = self.unexplained = 0
        self.accepted: set[tuple[str, str]] = set()
        self.covered: dict[str, set[str]] = {excuse.why: set() for excuse in excuses}
        self.problems: list[str] = []
        self.pending: dict[Difference, list[Case]] = defaultdict(list)
        # The unexplained findings by kind, place and values. Most of them repeat in many steps.
        self.findings: dict[tuple[str, ...], list[Finding]] = defaultdict(list)
        # Each further output adds a last line that counts what both programs have.
        self.counts: list[str] = []

    def add(self, case: Case, accepted: bool, differences: list[Difference]) -> None:
        self.cases += 1
        fields = case.row.fields
        if accepted:
            varied = [name for name, value in case.body.items() if name in fields and fields[name].differs_from_default(value)]
            self.accepted |= {(case.row.path, name) for name in varied}
        for difference in differences:
            if excuse := self.find_excuse(case, difference):
                self.excused += 1
                self.covered[excuse.why].add(f"{case.row.path} {' '.join(case.inputs)}: {describe(difference)}")
            else:
                self.unexplained += 1
                self.pending[difference].append(case)

    def find_excuse(self, case: Case, difference: Difference) -> Excuse | None:
        finding = Finding("field", case.row.path, case.inputs, difference.place, difference.vault, difference.own)
        return None if difference.is_crash else self.excuse_for(finding)

    def excuse_for(self, finding: Finding) -> Excuse | None:
        if finding.own == "crash":
            return None
        return next((excuse for excuse in self.excuses if excuse.covers(finding)), None)

    def judge(self, finding: Finding) -> None:
        """Takes a difference in an output other than the answers."""
        if excuse := self.excuse_for(finding):
            self.covered[excuse.why].add(describe_finding(finding))
        elif finding.kind == "audit":
            self.findings[finding.kind, finding.at.split(" ", 2)[2], finding.peer, finding.own].append(finding)
        else:
            self.findings[finding.kind, finding.scope, *finding.inputs, finding.at, finding.peer, finding.own].append(finding)

    def print_excuses(self) -> None:
        for why, differences in self.covered.items():
            print(f"deliberate ({len(differences)}): {why}", *sorted(differences), sep="\n  ")

    def print_differences(self, title: str) -> None:
        """Prints the differences since the last call, grouped by the inputs that cause them."""
        groups = defaultdict(list)
        for difference, cases in self.pending.items():
            groups["; ".join(" ".join(case.inputs) for case in cases)].append(difference)
        if groups:
            print(title)
        for inputs, differences in groups.items():
            print(f"  {inputs}")
            for found in differences:
                print(f"    {describe(found)}", flush=True)
        self.pending.clear()

    def list_unvaried_fields(self, rows: list[Row]) -> None:
        for row in rows:
            by_reason = defaultdict(list)
            for name in row.fields:
                if (row.path, name) not in self.accepted:
                    by_reason[reason_to_omit(row, name)].append(name)
            for reason, names in by_reason.items():
                if reason:
                    print(f"not varied: {row.path} {', '.join(names)}: {reason}")
                else:
                    self.problems.append(f"{row.path}: Vault accepted no value for {', '.join(names)}; add a value or a reason")

    def finish(self, rows: list[Row]) -> bool:
        for _, (first, *others) in sorted(self.findings.items()):
            print(describe_finding(first) + (f" (and {len(others)} more)" if others else ""))
        self.unexplained += len(self.findings)
        for problem in self.problems:
            print(problem)
        print(
            f"{self.cases} cases in {len(rows)} rows: {self.unexplained} unexplained differences, "
            f"{self.excused} deliberate, {len(self.problems)} other problems. "
            f"Both servers have {sum(len(row.fields) for row in rows)} fields; "
            f"Vault accepted a value other than the default for {len(self.accepted)}."
        )
        for count in self.counts:
            print(count)
        return not self.unexplained and not self.problems
