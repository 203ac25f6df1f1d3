"""Imports the example, and works as scene.rs describes."""

import os
import sys
import threading
import time

from lock import Lease, LockError, LockLostError, LockTakenError, lock

name, label, ttl, wait, stop_ms = sys.argv[1:]


def say(event: str) -> None:
    os.write(1, f"{label} {event}\n".encode())


def stop(lease: Lease) -> None:
    lease.lost.wait()
    try:
        lease.check()
    except LockLostError:
        say("stopping")
    time.sleep(int(stop_ms) / 1000)
    say("stopped")


say("started")
try:
    with lock(name, int(ttl), int(wait), label) as lease:
        say(f"holding {lease.token}")
        threading.Thread(target=stop, args=[lease], daemon=True).start()
        for line in sys.stdin:
            if line == "await\n":
                lease.lost.wait()
            lease.check()
            say("wrote")
        say("ended")
except LockError as error:
    print(error, file=sys.stderr)
    sys.exit({LockLostError: 1, LockTakenError: 75}.get(type(error), 2))
