"""Takes commands and files from the manual, and judges the log of a first start."""

import re
import textwrap

from shell import ROOT, Failure, report

FENCE = re.compile(r"^```\w*\n(.*?)^```", re.MULTILINE | re.DOTALL)
# Warnings that no file of ours causes.
NOTICES = (
    # The server points out each founding of a cluster, and each step towards recovery keys.
    "if these nodes had data before",
    "no recovery keys",
    "the unseal shares were replaced",
    # One node starts before the others, and a pod before DNS has its name.
    "auto_join: the search failed, will retry",
    "could not join through this retry_join target",
    # All machines of a run share the host's processors and disk.
    "core.slow: a request took",
)


def block(page: str, words: str) -> str:
    """Returns the first indented or fenced block with these words. A page without a suffix is in docs/operations/."""
    text = (ROOT / (page if page.endswith(".md") else f"docs/operations/{page}.md")).read_text()
    indented = re.findall(r"(?<=\n\n)(?: {4}.*\n)+", FENCE.sub("", text))
    for found in [*map(textwrap.dedent, indented), *FENCE.findall(text)]:
        if words in found:
            return found
    raise Failure(f"the page {page} has no block with {words!r}")


def with_auto_unseal(commands: str) -> str:
    """Leaves out the step that the pages prescribe only for unseal keys."""
    return re.sub(r"(?m)^\w+ operator unseal.*$", "", commands)


def check_first_log(log: str, *excused: str) -> None:
    assert "[INFO]" in log and "server started" in log, log
    warnings = [line for line in log.splitlines() if re.search(r"\[(WARN|ERROR)\]|holdfast\.service:\d+", line)]
    unexpected = [line for line in warnings if not any(words in line for words in NOTICES + excused)]
    assert not unexpected, "\n".join(["the first start has logged:", *unexpected])
    report("the first start logs no warning of our files")
