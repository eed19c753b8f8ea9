"""A backup whose restore takes more than three minutes. A slow link to the bucket stands for much data."""

import time
from collections.abc import Callable

from application import Application
from machine import Machine
from shell import report, run

SCHEDULE = "sys/storage/raft/snapshot-auto/config/history"
STATUS = "sys/storage/raft/snapshot-auto/status/history"
RESTORE_SECONDS = 180


def fill_bucket(operator: Machine, application: Application) -> None:
    """Leaves 25 MB in a snapshot, and the last writes only in the log archive."""
    application.write_many(100, 250_000)
    url = f"vault read -field=last_snapshot_url {STATUS}"
    before = operator.run(url)
    operator.run(f"vault write {SCHEDULE} interval=20s")
    operator.wait_for(f'url=$({url}); [ "$url" != "{before}" ]')
    operator.run(f"vault write {SCHEDULE} interval=6h")
    application.write_many(20)
    end = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    # A later write ensures a later point in the archive.
    operator.wait_for(f"""vault write secret/later value=1
        vault read -format=json {STATUS} | jq -e 'any(.data.archive_periods[]; .to > "{end}")'""")


def restore_slowly(start: Callable[[], object], is_restoring: Callable[[], bool]) -> None:
    """`start` returns when the download has begun."""
    run("tc qdisc add dev lan root tbf rate 900kbit burst 80kb latency 200ms")
    start()
    # Time itself is the subject: no supervisor may end the server during this period.
    time.sleep(RESTORE_SECONDS)
    assert is_restoring(), "the restore has ended early, or was begun again"
    run("tc qdisc delete dev lan root")
    report(f"the first attempt to restore still runs after {RESTORE_SECONDS} s")
