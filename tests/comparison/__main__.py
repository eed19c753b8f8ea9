"""Compares Holdfast with Vault, field by field. README.md in this folder describes the method."""

import argparse
import json
import shutil
import sys
import tempfile
import tomllib
from contextlib import ExitStack
from pathlib import Path

import cases
import clouds
import commands
import directory
import excuses
import functions
import material
import mocks
import values
from agents import compare_agents
from audit import AuditComparison
from blanks import blank_cases
from callers import Callers
from cases import Case
from compare import Comparison, Difference
from fixtures import FOLDER
from grants import GrantComparison, compare_grants
from metrics import compare_metrics
from move import compare_move
from namespaces import Neighbours
from reads import ReadCase, read_cases
from report import Report
from rows import Row, fetch_document, mount_origins, shared_rows, unmounted_types
from runner import Recording, Runner
from samples import MOUNTS, Sample, matches, parse_steps, reason_to_omit, samples_of, select_scope
from servers import Server, isolate_network
from speed import compare_speed
from subjects import read_subjects


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="ci/compare", description=__doc__)
    parser.add_argument("rows", nargs="*", default=["*"], help="patterns of rows, such as 'pki/roles/*' (default: all)")
    parser.add_argument("--holdfast", type=program, default="holdfast", metavar="PROGRAM")
    parser.add_argument("--vault", type=program, default="vault", metavar="PROGRAM")
    parser.add_argument("--fields", default="*", metavar="PATTERNS", help="vary only these fields, such as 'format *_sans'")
    parser.add_argument("--seed", type=int, default=1, help="draws the pairs of fields and the spellings; 0 draws none (default: 1)")
    parser.add_argument("--recordings", type=Path, metavar="FOLDER", help="keep the answers of both Vaults here, and reuse them")
    parser.add_argument("--fixed", action="store_true", help="run the part of CI: all samples, and a few fields")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--namespace", action="store_true", help="send the requests for Holdfast to a child namespace")
    mode.add_argument("--move", action="store_true", help="create the objects in Vault, take its snapshot over, and compare then")
    mode.add_argument("--blanks", action="store_true", help="only overwrite each stored field with blank values")
    mode.add_argument("--grants", type=int, metavar="COUNT", help="only use the roles of subjects/, with this many random cases for each")
    mode.add_argument("--agents", action="store_true", help="only compare what both agents make of a generated file")
    mode.add_argument("--speed", type=int, metavar="COUNT", help="only time the samples, among this many other records and ten times that")
    parser.add_argument("--openbao", type=program, metavar="PROGRAM", help="the second peer of --speed")
    parser.add_argument("--without-sync", action="store_true", help="with --speed: Holdfast does not sync its audit file, like the peers")
    parser.add_argument("--cells", type=float, default=1, metavar="SHARE", help="with --grants: the share of the listed cases (default: 1)")
    parser.add_argument("--show", action="store_true", help="print all answers")
    parser.add_argument("--excuses", action="store_true", help="print each excuse with the differences that it covers")
    return parser.parse_args()


def program(name: str) -> str:
    if not (path := shutil.which(name)):
        raise argparse.ArgumentTypeError(f"{name} is not an executable file")
    return str(Path(path).resolve())


def load_material(recordings: Path | None) -> dict[str, str]:
    """Recorded answers hold only for the keys with which they were made."""
    if not recordings:
        return material.create()
    recordings.mkdir(parents=True, exist_ok=True)
    file = recordings / "material.json"
    if not file.exists():
        file.write_text(json.dumps(material.create()))
    return json.loads(file.read_text())


def show_answers(title: str, vault: Recording, own: Recording) -> None:
    for step in vault.answers | own.answers:
        print(title, step)
        for name, recording in (("Vault", vault), ("Holdfast", own)):
            print(f"  {name:8} {recording.answers.get(step)}")
            for entry in recording.entries.get(step, {}).values():
                print(f"    audit  {json.dumps(entry)}")


class Driver:
    def __init__(self, arguments: argparse.Namespace, report: Report, runners: list[Runner]) -> None:
        self.arguments, self.report = arguments, report
        self.vault, self.control, self.own = runners
        self.audit = AuditComparison(report)

    def compare_reads(self, reads: list[ReadCase]) -> None:
        for case in reads:
            self.compare_case(case, [])
            self.report.print_differences(case.row.path)

    def compare_rows(self, rows: list[Row]) -> None:
        compared = [row for row in rows if not all(reason_to_omit(row, name) for name in row.fields)]
        samples = [(row, sample) for row in compared for sample in samples_of(row)]
        if self.arguments.move:
            moved = [case for pair in samples for case in (Case(*pair, {}, with_updates=True), *self.select_cases(*pair))]
            compare_move(moved, self.vault, self.own, self.report)
            return
        for row, sample in samples:
            try:
                if not self.arguments.blanks:
                    self.compare_sample(row, sample)
                self.compare_blanks(row, sample)
            except RuntimeError as error:
                self.report.problems.append(f"{row.path}: {error}")

    def compare_sample(self, row: Row, sample: Sample) -> None:
        unchanged = Case(row, sample, {}, with_updates=True)
        known = self.compare_case(unchanged, [])
        if known is None:
            return
        by_input: dict[str, list[Difference]] = {}
        for case in self.select_cases(row, sample):
            # A difference counts once: not again for each field, and not again for a pair.
            inherited = known + [difference for text in case.inputs for difference in by_input.get(text, [])]
            by_input[" ".join(case.inputs)] = self.compare_case(case, inherited) or []
        self.report.print_differences(f"{row.path} {sample.variant}".strip())

    def compare_blanks(self, row: Row, sample: Sample) -> None:
        for case in blank_cases(row, sample):
            if matches(case.field, self.arguments.fields) and (not self.arguments.fixed or values.is_in_fixed_part(row.path, case.field)):
                self.report.cases += len(case.blanks)
                for finding in case.findings(self.vault.recall_or_run(case, self.arguments.recordings), self.own.run(case)):
                    self.report.judge(finding)

    def compare_probe(self, vault: Server, own: Server) -> None:
        steps = parse_steps(tomllib.loads((FOLDER / "probe.toml").read_text())["steps"])
        recordings = []
        for server in (vault, own):
            server.gauge_period = "2s"
            server.start(with_raft=True)
            server.enable_audit()
            recordings.append(Runner(server, vault, {}, {}).run_steps(steps, {}))
        theirs, ours = ([recording.answers.get(step.label, (0,))[0] // 100 for step in steps] for recording in recordings)
        failed = [step.label for step, expected, found in zip(steps, theirs, ours) if found != expected or not found]
        self.report.problems += [f"probe.toml: the step {label} is skipped, or the servers end it differently" for label in failed]
        if self.arguments.show:
            show_answers("probe", *recordings)
        self.audit.compare("probe", [], *recordings)
        compare_metrics(vault, own, self.report)

    def select_cases(self, row: Row, sample: Sample) -> list[Case]:
        found = list(cases.single_fields(row, sample))
        if self.arguments.fixed:
            found = [case for case in found if all(values.is_in_fixed_part(row.path, name) for name in case.change)]
        elif self.arguments.seed:
            found += cases.drawn(row, sample, self.arguments.seed)
        selected = [case for case in found if all(matches(name, self.arguments.fields) for name in case.change)]
        # Cases with the same requests would share the name of their object.
        unchanged = Case(row, sample, {}, with_updates=True).digest
        return list({case.digest: case for case in selected if case.digest != unchanged}.values())

    def compare_case(self, case: Case, known: list[Difference]) -> list[Difference] | None:
        """Returns the differences that are not yet known, or None if the sample does not work."""
        vault = self.vault.recall_or_run(case, self.arguments.recordings)
        if case.row.fields and not case.change and not vault.accepted:
            refusals = {step: answer for step, answer in vault.answers.items() if answer[0] >= 300}
            self.report.problems.append(f"{case.row.path} needs a working sample or a reason in row-samples.toml; Vault: {refusals}")
            return None
        own = self.own.run(case)
        if self.arguments.show:
            show_answers(" ".join([case.row.path, *case.inputs]), vault, own)
        # With a second device, Holdfast answers as soon as one has the entry, so the compared log may be behind.
        if not case.row.path.startswith("sys/audit"):
            self.audit.compare(case.row.path, case.inputs, vault, own)
        seen, found = {difference.symptom for difference in known}, []
        for difference in Comparison(vault, own).differences():
            if difference.symptom not in seen:
                seen.add(difference.symptom)
                found.append(difference)
        if any(difference.may_be_random and not self.report.find_excuse(case, difference) for difference in found):
            control = self.control.recall_or_run(case, self.arguments.recordings)
            found = Comparison(vault, control).drop_random(found)
        self.report.add(case, vault.accepted, found)
        return found


def compare_subjects(arguments: argparse.Namespace, rows: dict[str, Row], runners: list[Runner], report: Report) -> bool:
    subjects = [subject for subject in read_subjects() if matches(subject.name, arguments.rows)]
    if not subjects:
        sys.exit(f"No file in subjects/ matches {' '.join(arguments.rows)}.")
    for subject in subjects:
        comparison = GrantComparison(subject, runners, report, arguments.show)
        compare_grants(comparison, rows[subject.row], arguments.seed, arguments.grants, arguments.cells)
    if arguments.excuses:
        report.print_excuses()
    return report.finish([rows[subject.row] for subject in subjects])


def time_samples(arguments: argparse.Namespace, servers: dict[str, Server], keys: dict[str, str], signer: material.JwtSigner) -> None:
    vault = servers["Vault"]
    for name, server in servers.items():
        # OpenBao takes audit devices from its API only with this setting.
        server.settings = "unsafe_allow_api_audit_creation = true" if name == "OpenBao" else ""
        server.start(with_raft=True)
        server.enable_audit(**({"sync": "none"} if name == "Holdfast" and arguments.without_sync else {}))
    mounts = {path: mount["body"] for path, mount in MOUNTS.items() if "body" in mount and mount.get("in_vault", True)}
    documents = fetch_document(vault, mounts), fetch_document(servers["Holdfast"], mounts)
    rows = shared_rows(*documents)
    sampled = [row for row in rows.values() if not all(reason_to_omit(row, name) for name in row.fields)]
    found = [*read_cases(*documents, rows), *(Case(row, sample, {}) for row in sampled for sample in samples_of(row))]
    mount_origins(vault)
    for server in servers.values():
        server.set_open_paths(documents[0])
    runners = {name: Runner(server, vault, keys, functions.by_name(signer)) for name, server in servers.items()}
    compare_speed([case for case in found if matches(case.row.path, arguments.rows)], runners, arguments.speed, arguments.seed)


def main() -> bool:
    arguments = parse_arguments()
    isolate_network()
    select_scope("child" if arguments.namespace else "root")
    keys = load_material(arguments.recordings)
    report = Report(excuses.read())
    signer = material.JwtSigner(keys)
    mocks.start(signer.jwk)
    directory.start()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        programs = {"vault": arguments.vault, "control": arguments.vault, "holdfast": arguments.holdfast}
        programs |= {"probed-vault": arguments.vault, "probed-holdfast": arguments.holdfast}
        servers = [Server(path, 8200 + 10 * index, Path(folder, name), keys) for index, (name, path) in enumerate(programs.items())]
        for server in servers:
            stack.callback(server.stop)
        vault, control, own, *probed = servers
        if arguments.speed:
            control.program = arguments.openbao or sys.exit("--speed needs --openbao.")
            time_samples(arguments, {"Vault": vault, "OpenBao": control, "Holdfast": own}, keys, signer)
            return True
        if arguments.grants is not None:
            vault.variables = own.variables = clouds.start(keys, Path(folder))
        own.start()
        if arguments.agents:
            compare_agents(arguments.vault, own, arguments.seed, report)
            return report.finish([])
        vault.start(with_raft=arguments.move)
        has_all_outputs = not (arguments.move or arguments.namespace or arguments.blanks) and arguments.grants is None
        if has_all_outputs:
            vault.enable_audit()
            own.enable_audit()
        neighbours = Neighbours(own) if arguments.namespace else None
        mounts = {path: mount["body"] for path, mount in MOUNTS.items() if "body" in mount}
        of_vault = {path: body for path, body in mounts.items() if MOUNTS[path].get("in_vault", True)}
        documents = fetch_document(vault, of_vault), fetch_document(own, mounts)
        shared = shared_rows(*documents)
        reads = [case for case in read_cases(*documents, shared) if has_all_outputs and matches(case.row.path, arguments.rows)]
        for server in (vault, control, own):
            server.set_open_paths(documents[0])
        report.problems += [f"mounts.toml lacks the type {name}" for name in unmounted_types(own, mounts)]
        mount_origins(vault)
        if arguments.grants is not None:
            calls = functions.by_name(signer) | Callers(keys, signer).functions()
            return compare_subjects(arguments, shared, [Runner(server, vault, keys, calls) for server in (vault, own)], report)
        rows = [row for path, row in shared.items() if matches(path, arguments.rows)]
        has_probe = has_all_outputs and matches("probe", arguments.rows)
        scripts = commands.select_scripts(arguments.rows, arguments.fixed) if has_all_outputs else []
        if not scripts and not rows and not reads and not has_probe:
            sys.exit(f"No row of both servers matches {' '.join(arguments.rows)}.")
        driver = Driver(arguments, report, [Runner(server, vault, keys, functions.by_name(signer)) for server in (vault, control, own)])
        # The reads come first, while the lists of both servers are still equal.
        driver.compare_reads(reads)
        driver.compare_rows(rows)
        if has_probe:
            driver.compare_probe(*probed)
        if has_all_outputs:
            report.counts.insert(0, driver.audit.count())
        if scripts:
            commands.compare_commands(scripts, arguments.vault, arguments.holdfast, Path(folder), keys, report)
        report.problems += neighbours.find_problems() if neighbours else []
        report.problems += [f"Holdfast's log: {line}" for line in own.log().splitlines() if "panic" in line]
    if arguments.fields == "*" and not (arguments.fixed or arguments.move or arguments.blanks):
        report.list_unvaried_fields(rows)
    if arguments.excuses:
        report.print_excuses()
    return report.finish(rows)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
