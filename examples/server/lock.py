"""Holds a lock of `cerrojo serve` while it works. Needs Python 3.10. See docs/server/examples.md."""

import json
import os
import random
import secrets
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

URL = os.environ.get("CERROJO_URL", "http://127.0.0.1:7420").rstrip("/")
BEARER = os.environ.get("CERROJO_BEARER")
# 502 comes from a load balancer whose server gave no answer.
RETRY = (429, 502, 503, 504)
CALL_SECONDS = 5

Json = dict[str, Any]


class LockError(Exception):
    """The lock was not granted, or is lost."""


def log(line: str) -> None:
    # One write: print() would let the lines of two threads mix.
    sys.stderr.write(f"{line}\n")


def post(path: str, body: Json, limit: float) -> tuple[int, str, bytes]:
    """Returns the status, Retry-After and the body."""
    request = Request(f"{URL}/v1/{path}", json.dumps(body).encode(), {"Content-Type": "application/json"})
    if BEARER:
        request.add_unredirected_header("Authorization", f"Bearer {BEARER}")
    try:
        answer = urlopen(request, timeout=limit)
    except HTTPError as refusal:
        answer = refusal
    with answer:
        return answer.status, answer.headers.get("Retry-After", ""), answer.read()


def call(path: str, body: Json, deadline: float, limit: float, stop: threading.Event) -> tuple[Json, float]:
    """Repeats a request until the deadline. Returns the answer, and when its request was sent."""
    while (sent := time.monotonic()) < deadline and not stop.is_set():
        pause = random.uniform(0.1, 0.5)
        try:
            status, retry_after, text = post(path, body, min(limit, deadline - sent))
            if status == 200:
                return json.loads(text), sent
            if status not in RETRY:
                raise LockError(f"{path}: {status} {text.decode(errors='replace')}")
            pause += int(retry_after) if retry_after.isdecimal() else 0
            log(f"retrying {path}: {status}")
        except (OSError, HTTPException) as error:
            log(f"retrying {path}: {error}")
        stop.wait(min(pause, deadline - time.monotonic()))
    raise LockError(f"{path}: no answer in time")


class Lease:
    """Pass `token` to the resource. Call `check` before each step, or wait for `lost`."""

    def __init__(self, name: str, ttl: int) -> None:
        self.token: int | None = None
        self.lost = threading.Event()
        self._name, self._ttl, self._owner = name, ttl, secrets.token_hex(16)
        self._renew_at = self._valid_until = 0.0
        self._stop = threading.Event()

    def check(self) -> None:
        # It reads the clock itself: after a pause of the process, it may run before the keeper.
        if time.monotonic() >= self._valid_until:
            self._lose("its validity ended")
        if self.lost.is_set():
            raise LockError("the lock is lost")

    def _lose(self, reason: str) -> None:
        if not self.lost.is_set() and not self._stop.is_set():
            self.lost.set()
            log(f"lost the lock: {reason}")

    def _accept(self, grant: Json, sent: float) -> None:
        start, validity = sent + grant["waited_ms"] / 1000, grant["valid_for_ms"] / 1000
        self._renew_at, self._valid_until = start + validity / 3, start + validity

    def _acquire(self, wait: int) -> None:
        body = {"name": self._name, "owner": self._owner, "ttl": f"{self._ttl}s", "wait": f"{wait}s"}
        limit = wait + CALL_SECONDS
        grant, sent = call("acquire", body, time.monotonic() + limit, limit, self._stop)
        self._owner, self.token = grant["owner"], grant["token"] and int(grant["token"])
        self._accept(grant, sent)
        # After a long wait or a late answer, little of the validity is left.
        if time.monotonic() >= self._renew_at:
            self._renew(time.monotonic() + self._ttl)

    def _renew(self, deadline: float) -> None:
        body = {"name": self._name, "owner": self._owner, "ttl": f"{self._ttl}s"}
        grant, sent = call("renew", body, deadline, self._ttl / 6, self._stop)
        if (grant["token"] and int(grant["token"])) != self.token:
            raise LockError("its token changed")
        self._accept(grant, sent)

    def _keep(self) -> None:
        while not self._stop.wait(self._renew_at - time.monotonic()) and not self.lost.is_set():
            # The time limit of urlopen is for each read, and does not cover a name lookup.
            end = threading.Timer(self._valid_until - time.monotonic(), self._lose, ["its validity ended"])
            end.start()
            try:
                self._renew(self._valid_until)
            except Exception as error:
                return self._lose(str(error))
            finally:
                end.cancel()

    def _release(self) -> None:
        body = {"name": self._name, "owner": self._owner}
        # If this fails, the lock was not ours, or the TTL frees it.
        with suppress(LockError):
            call("release", body, time.monotonic() + CALL_SECONDS, CALL_SECONDS, threading.Event())


@contextmanager
def lock(name: str, ttl: int = 30, wait: int = 60) -> Iterator[Lease]:
    """Holds the lock for a `with` block. Times are in seconds. Raises LockError unless it was held throughout."""
    lease = Lease(name, ttl)
    keeper = threading.Thread(target=lease._keep, daemon=True)
    try:
        lease._acquire(wait)
        keeper.start()
        lease.check()
        yield lease
        lease.check()
    finally:
        lease._stop.set()
        if keeper.is_alive():
            keeper.join(CALL_SECONDS)
        # Also after a failed acquire: a request without an answer may have been granted.
        lease._release()


def main() -> None:
    name = sys.argv[1] if len(sys.argv) > 1 else "report"
    try:
        with lock(name, ttl=int(os.environ.get("CERROJO_TTL_SECONDS", "30"))) as lease:
            # Your work goes here.
            print(f"holding with token {lease.token}", flush=True)
            for line in sys.stdin:
                lease.check()
                print(f"wrote {line.strip()} with token {lease.token}", flush=True)
    except LockError as error:
        sys.exit(f"failed: {error}")


if __name__ == "__main__":
    main()
