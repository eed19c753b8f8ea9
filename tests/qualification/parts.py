"""The parts of a qualification, in their order: the cheap ones, the soak, the release, and those that need its files."""

from dataclasses import dataclass

MINUTES_MAX = 100


@dataclass(frozen=True)
class Part:
    name: str
    about: str
    # A command for bash. `$WORK` is an empty folder. With `needs_package`, HOLDFAST_TESTED_PROGRAM is the packed server.
    command: str
    # The page shows the lines of the output that match this pattern.
    shown: str = r"^summary: "
    needs_package: bool = False
    # The command is repeated until this number of runs have passed in a row.
    runs: int = 0


def simulate(arguments: str) -> str:
    return f'ci/optimised --committed ci/simulator {arguments} --into "$WORK"'


def release(option: str = "") -> str:
    return f'HOLDFAST_PROFILE="$(echo dist/*.profdata)" ci/release {option} && cat dist/SHA256SUMS'


# The soak takes hours. With a copy of the simulator, it leaves the optimised build to other runs meanwhile.
COPY_SIMULATOR = """ci/optimised --committed sh -c 'ci/simulator --version && cp "$CARGO_TARGET_DIR/debug/holdfast-sim" "$WORK"'"""
SOAK = f'{COPY_SIMULATOR}; "$WORK/holdfast-sim" soak --for 15m --into "$WORK"'
CHECKSUMS = r"^\w{64} "
STEPS = r"^== .*: (ok|FAILED)"
COMPARED = r"^\d+ .*(differences|cases|cells)"
BENCHMARK = 'ci/setup --tests && benches/load/run --bao "$HOLDFAST_VENV/bin/bao" --dir "$WORK"'
REAL_CELLS = "$(ci/optimised --committed ci/simulator faults --list | sed -n 's/ holdfast-chaos$//p')"
CHAOS = 'HOLDFAST_SERVER="$HOLDFAST_TESTED_PROGRAM" ci/optimised --committed ci/chaos'
CONDITIONS = 'python3 -B ci/lib/conditions.py "$WORK/cases" && ' + simulate('sweep "$WORK"/cases/*.toml --seeds 1..3')
DEPLOYED = ': "${HOLDFAST_PREVIOUS:?name the folder with the packed files of the last release}"; ci/deployed dist'

PARTS = [
    Part("known-faults", "no known fault is open", "python3 tests/qualification/gate.py", "."),
    Part("ci", "the checks of each change", ".ci/run", r"^ +Summary|^== failed"),
    Part("faults", "each dependency in each way of failing, and each cut of links", simulate("faults"), r"^summary: | promises less: "),
    Part("conditions", "each condition of a node, each pair of them, and their remedies", CONDITIONS),
    Part("scripts", "each request under each disturbance, and each refusal through each change", simulate("search --all --keep-going script+")),
    Part("lag", "each procedure with lagging nodes", simulate("search --all --keep-going lag+")),
    Part("planted", "the simulator finds each planted bug", "ci/optimised --committed ci/sim --planted", r": (NOT )?found by "),
    Part("fields", "each field and each blank value, beside Vault", "ci/optimised --committed ci/compare", COMPARED),
    Part("grants", "each restriction, and random roles, beside Vault", "ci/optimised --committed ci/compare --grants 500", COMPARED),
    Part("upgrade", "one cluster of this version and of the previous release", "ci/upgrade", STEPS),
    Part("soak", "fresh seeds of all scenarios and of the swarm", SOAK, runs=3000),
    Part("profile", "the training of the profile", "rm -rf dist && mkdir dist && ci/release --train dist/holdfast.profdata"),
    Part("server", "the server's files, which the later parts test", release("--server"), CHECKSUMS),
    Part("release", "all files of the release, with the simulator", release(), CHECKSUMS),
    Part("packages", "the installation of the deb and the rpm", "ci/package-check dist", STEPS, needs_package=True),
    Part("chaos", "the guide's four scenarios on real processes", CHAOS, STEPS, needs_package=True),
    Part("real-faults", "the dependencies that only real processes have", f"cells={REAL_CELLS}; {CHAOS} $cells", STEPS, needs_package=True),
    Part("accounts", "the contract of accounts, at each real service", "ci/accounts", STEPS, needs_package=True),
    Part("rates", "the rates of accounts, beside Vault", "ci/accounts --rates", r"^\||^== .*: ok", needs_package=True),
    Part("plugins", "our own and published plugins, beside Vault", "ci/plugins", STEPS, needs_package=True),
    Part("clients", "Vault's libraries and operators, across a failover", "ci/clients", STEPS, needs_package=True),
    Part("deployed", "the manual under systemd, as an image and under a kubelet", DEPLOYED, r"^== all ok", needs_package=True),
    Part("speed", "the loads, beside OpenBao", f"{BENCHMARK} --production", r"^(load |With TLS|kill -9)|per second", needs_package=True),
    Part("failover", "the failover after a silent host", f"{BENCHMARK} --silent-host", r"^(server|holdfast|bao)  ", needs_package=True),
    Part("endurance", "90 minutes of load and faults", 'ci/endurance "$WORK/run"', r" succeeded, \d+ failed$", needs_package=True),
]
