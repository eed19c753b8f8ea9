"""The verdict on the list of known faults."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

GATE = Path(__file__).with_name("gate.py")
LIMIT = 'gravity = "grave"\nclass = "limit"\nreason = "No clock is right."'
SMALL = 'gravity = "small"\nclass = "small"'


def run_gate(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, GATE, *arguments], capture_output=True, text=True, check=False)


def judge(*entries: str) -> subprocess.CompletedProcess[str]:
    common = '[[fault]]\nfeature = "Expiry"\ninput = "i"\neffect = "e"\nworkaround = "w"\n'
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "faults.toml")
        path.write_text("".join(f"{common}{entry}\n" for entry in entries), encoding="utf-8")
        return run_gate(str(path))


class GateTest(unittest.TestCase):
    def test_limits_and_small_faults_pass(self) -> None:
        result = judge(LIMIT, SMALL)
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertIn("limit: 1\n  Expiry. No clock is right.\n", result.stdout)

    def test_open_fault_fails_whatever_its_gravity(self) -> None:
        result = judge(LIMIT, 'gravity = "small"\nclass = "open"')
        self.assertEqual(result.returncode, 1)
        self.assertIn("open: 1\n  Expiry.\n", result.stdout)

    def test_invalid_entries_fail(self) -> None:
        for entry, problem in [
            ('gravity = "small"', "missing key 'class'"),
            ('gravity = "small"\nclass = "rare"', "unknown class"),
            ('gravity = "grave"\nclass = "limit"', "needs a 'reason'"),
            ('gravity = "grave"\nclass = "limit"\nreason = " "', "not blank"),
            ('gravity = "grave"\nclass = "small"', "cannot have the class"),
            (f'{SMALL}\nreason = "It is rare."', "no other class has one"),
            (f'{SMALL}\nexception = "It is a preview."', "unknown key 'exception'"),
        ]:
            with self.subTest(entry):
                result = judge(entry)
                self.assertEqual(result.returncode, 1)
                self.assertIn(problem, result.stderr)

    def test_real_list_is_valid(self) -> None:
        """An open fault fails only the qualification. An invalid entry fails CI too."""
        self.assertEqual(run_gate().stderr, "")
