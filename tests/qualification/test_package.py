"""The later parts must test the program that the part `server` has built."""

import subprocess
import tempfile
import unittest
from pathlib import Path

from package import has_same_program
from results import Result


class PackageTest(unittest.TestCase):
    def setUp(self) -> None:
        self.dist = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.server = Result("commit", "sources", True, 1, self.pack("program", "manual"))

    def pack(self, program: str, manual: str) -> list[str]:
        (self.dist / "holdfast.tar.gz").write_text(program)
        (self.dist / "holdfast.deb").write_text(program + manual)
        checksums = subprocess.check_output(["sha256sum", "holdfast.deb", "holdfast.tar.gz"], cwd=self.dist, text=True)
        (self.dist / "SHA256SUMS").write_text(checksums)
        return checksums.splitlines()

    def test_a_release_with_a_newer_page_of_results_is_accepted(self) -> None:
        self.pack("program", "newer manual")
        self.assertTrue(has_same_program(self.server, self.dist))

    def test_another_program_is_refused(self) -> None:
        self.pack("other program", "manual")
        self.assertFalse(has_same_program(self.server, self.dist))

    def test_a_replaced_package_is_refused(self) -> None:
        (self.dist / "holdfast.deb").write_text("other program")
        self.assertFalse(has_same_program(self.server, self.dist))
