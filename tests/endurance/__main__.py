"""Runs three real nodes under a steady load with faults (docs/performance.md, "Endurance")."""

import argparse
import json
import signal
import subprocess
import sys
import threading
import time
from collections import Counter, deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import load
import picture
from cluster import Cluster, Node, RequestError, disk_mib, retry
from verdict import ACCOUNTS, DISK, FAULTY_SHARE, FILES, LATENCY, MEASURES, MEMORY, Measure, Series, find_growth

ROOT = Path(__file__).resolve().parents[2]
FAULTS, SAMPLES = 17, 540
# A run whose operations mostly fail proves nothing.
SUCCESS_SHARE_MIN = 0.9


def positive(text: str) -> float:
    if not 0 < float(text) < 1e6:
        raise argparse.ArgumentTypeError(f"{text} is not between 0 and a million")
    return float(text)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="ci/endurance", description=__doc__)
    parser.add_argument("folder", type=Path, help="a new folder on a real disk, for the nodes' data and the results")
    parser.add_argument("--program", type=Path, help="the server (default: the one in the Debian package in dist/)")
    parser.add_argument("--minutes", type=positive, default=90, help="default: 90")
    parser.add_argument("--rate", type=positive, default=50, help="operations a second, each with about two requests (default: 50)")
    arguments = parser.parse_args()
    arguments.packages = list(ROOT.glob("dist/holdfast_*.deb"))
    if arguments.folder.exists():
        parser.error(f"{arguments.folder} exists already")
    if not (arguments.program.is_file() if arguments.program else len(arguments.packages) == 1):
        parser.error("run ci/release first, or name a built server with --program")
    return arguments


class Run:
    def __init__(self, cluster: Cluster, duration: float, rate: float) -> None:
        self.cluster, self.duration, self.rate = cluster, duration, rate
        self.started, self.stopping = time.monotonic(), threading.Event()
        self.latencies: deque[float] = deque()
        self.workers = [load.Worker(cluster, number, load.CLIENTS / rate, self.latencies, self.stopping) for number in range(load.CLIENTS)]
        self.samples: dict[Measure, dict[str, Series]] = {measure: {} for measure in MEASURES}
        self.faults: list[float] = []
        # The standby that is still killed after the faulty share of the run.
        self.victim: Node | None = None
        self.problems: list[str] = []

    def now(self) -> float:
        return time.monotonic() - self.started

    def sample(self) -> None:
        values = [(DISK, "log archive", disk_mib(self.cluster.folder / "archive"))]
        values.append((DISK, "audit logs", sum(disk_mib(node.folder / "audit") for node in self.cluster.nodes)))
        for node in self.cluster.nodes:
            values.append((DISK, node.name, disk_mib(node.folder / "data")))
            if usage := node.usage():
                values += [(MEMORY, node.name, usage[0]), (FILES, node.name, usage[1])]
        if latencies := sorted(self.latencies.popleft() for _ in range(len(self.latencies))):
            values.append((LATENCY, "all requests", latencies[len(latencies) * 99 // 100]))
        query = ["psql", "--host=127.0.0.1", "--username=postgres", "-XAtc", "SELECT count(*) FROM pg_user"]
        values.append((ACCOUNTS, "PostgreSQL", int(subprocess.run(query, check=True, stdout=subprocess.PIPE).stdout)))
        for measure, name, value in values:
            self.samples[measure].setdefault(name, []).append((round(self.now(), 1), round(value, 2)))

    def keep_sampling(self) -> None:
        while not self.stopping.wait(max(self.duration / SAMPLES, 2)):
            self.sample()

    def inject_fault(self, number: int) -> None:
        leader = self.cluster.await_health()
        for path in "sys/rotate", "sys/rotate/root", "transit/keys/app/rotate":
            retry(self.cluster.call, leader, "POST", path)
        standby = next(node for node in self.cluster.nodes if node is not leader)
        if self.now() < self.duration * FAULTY_SHARE:
            node = standby if number % 3 == 0 else leader
        else:
            node = self.victim = self.victim or standby
        how = signal.SIGTERM if number % 4 == 0 else signal.SIGKILL
        print(f"{self.now() / 60:5.1f} min: rotated keys; {how.name} to {node.name}, {'the leader' if node is leader else 'a standby'}")
        self.faults.append(self.now())
        node.stop(how)
        # The node must have entries to catch up on.
        time.sleep(self.duration / SAMPLES)
        node.start()
        self.cluster.await_health()

    def apply_load(self) -> None:
        # A short run has fewer faults, because each one takes some seconds.
        faults = min(FAULTS, int(self.duration / 25))
        with ThreadPoolExecutor(1) as pool:
            sampler = pool.submit(self.keep_sampling)
            try:
                for worker in self.workers:
                    worker.start()
                for number in range(1, faults + 1):
                    time.sleep(max(self.duration * number / (faults + 1) - self.now(), 0))
                    self.inject_fault(number)
                time.sleep(max(self.duration - self.now(), 0))
                self.problems += [f"client {worker.number} has crashed" for worker in self.workers if not worker.is_alive()]
            finally:
                self.stopping.set()
            sampler.result()
        for worker in self.workers:
            worker.join()

    def check_data(self) -> None:
        status = self.cluster.call(self.cluster.await_health(), "GET", load.SCHEDULE.format("status"))["data"]
        if status["archive_error"] or not status["archive_periods"]:
            self.problems.append(f"the log archive does not work: {status}")
        self.cluster.stop()
        for node in self.cluster.nodes:
            node.start()
        self.cluster.await_health()
        for worker in self.workers:
            worker.check_all_secrets()

    def judge(self) -> None:
        for measure, lines in self.samples.items():
            if not lines:
                self.problems.append(f"{measure.name} was never measured")
            for name, series in sorted(lines.items()):
                if problem := find_growth(measure, series, self.duration):
                    self.problems.append(f"{measure.name} of {name} {problem}")
        succeeded = sum((worker.succeeded for worker in self.workers), Counter[str]())
        failed = sum((worker.failed for worker in self.workers), Counter[str]())
        errors = {operation: error for worker in self.workers for operation, error in worker.last_errors.items()}
        for operation in load.MIX:
            print(f"{operation}: {succeeded[operation]} succeeded, {failed[operation]} failed")
            if succeeded[operation] <= (succeeded[operation] + failed[operation]) * SUCCESS_SHARE_MIN:
                self.problems.append(f"{operation} succeeded too seldom; the last error: {errors.get(operation)}")
        if succeeded.total() < self.rate * self.duration * SUCCESS_SHARE_MIN:
            self.problems.append(f"only {succeeded.total() / self.duration:.1f} of {self.rate:g} operations a second succeeded")
        self.problems += [problem for worker in self.workers for problem in worker.problems]
        for node in self.cluster.nodes:
            with (node.folder / "server.log").open(errors="replace") as log:
                self.problems += [f"{node.name}: {line.strip()}" for line in log if "panic" in line]

    def write_results(self, folder: Path) -> None:
        verdict = f"{len(self.problems)} problems" if self.problems else "clean"
        title = f"Three nodes, {self.duration / 60:g} minutes, {self.rate:g} operations a second: {verdict}"
        (folder / "endurance.svg").write_text(picture.draw(title, self.samples, self.faults, self.duration))
        samples = {measure.name: lines for measure, lines in self.samples.items()}
        (folder / "endurance.json").write_text(json.dumps({"problems": self.problems, "faults": self.faults, "samples": samples}))
        print(*self.problems[:50], f"{title}. See {folder}/endurance.svg.", sep="\n")


def main() -> bool:
    arguments = parse_arguments()
    folder, duration = arguments.folder.resolve(), arguments.minutes * 60
    folder.mkdir(parents=True, mode=0o700)
    if not arguments.program:
        subprocess.run(["dpkg-deb", "--extract", arguments.packages[0], folder / "package"], check=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as stack:
        database = stack.enter_context(subprocess.Popen([ROOT / "ci/lib/postgres", folder / "postgres"]))
        stack.callback(database.send_signal, signal.SIGINT)
        cluster = Cluster((arguments.program or folder / "package/usr/bin/holdfast").resolve(), folder)
        stack.callback(cluster.stop)
        cluster.start()
        load.prepare(cluster, duration)
        run = Run(cluster, duration, arguments.rate)
        try:
            run.apply_load()
            run.check_data()
        except (RuntimeError, RequestError, OSError, subprocess.SubprocessError, KeyboardInterrupt) as error:
            # The series up to here help to find the cause.
            run.problems.append(f"the run ended early: {error!r}")
    run.judge()
    run.write_results(folder)
    return not run.problems


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
