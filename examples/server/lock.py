"""Holds a lock of `cerrojo serve` while it works. Needs Python 3.10. See docs/server.md.

Run the demo with `python3 lock.py report`.
In your program, write `from lock import lock` and `with lock(name, label=label) as lease`.
It raises LockTakenError, LockLostError, or for any other failure their base LockError.
For a private certificate authority, name its PEM file in SSL_CERT_FILE.
"""

import json
import os
import queue
import random
import re
import secrets
import socket
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPException
from typing import Any, NamedTuple
from urllib.error import HTTPError
from urllib.request import Request, urlopen

URL = os.environ.get("CERROJO_URL") or "http://127.0.0.1:7420"
# A token from a file may have a line end or a byte order mark. An error about them would show the token.
BEARER = re.sub(r"[^ -~]", "", os.environ.get("CERROJO_BEARER", "")).strip()
CALL_SECONDS = 5
COPY_SECONDS = 10
# The work gets a quarter of the TTL to stop, and at most this.
GRACE_SECONDS_MAX = 5

Json = dict[str, Any]


class LockError(Exception):
    """The lock was not granted, or is lost."""


class LockTakenError(LockError):
    """Someone else had the lock until the wait ended."""


class LockLostError(LockError):
    """The lock is no longer held."""


class Answer(NamedTuple):
    server: int
    sent: float
    status: int
    text: str

    def is_final(self, path: str) -> bool:
        # 0 is no answer. A proxy can send any error, so only the server's 410 refuses a renewal.
        if path == "renew":
            return self.status in (200, 410)
        return self.status < 500 and self.status not in (0, 408, 429)

    def grant(self) -> Json:
        if self.status != 200:
            kind = {409: LockTakenError, 410: LockLostError}.get(self.status, LockError)
            raise kind(f"{self.status} {self.text}")
        return dict(json.loads(self.text))


def log(line: str) -> None:
    # One write: print() would let the lines of two threads mix.
    sys.stderr.write(f"{line}\n")


def servers() -> list[str]:
    """Reads both `http://A,B` and `http://A,http://B`."""
    urls = URL.split(",")
    if URL.count("://") == 1 and (parts := re.fullmatch(r"([^/]*//)([^/]*)(.*)", URL)):
        urls = [parts[1] + host.strip() + parts[3] for host in parts[2].split(",")]
    if not all(re.fullmatch(r"https?://([\w.-]+|\[[\w:.]+\])(:\d+)?(/[\w.~%/-]*)?", url.strip()) for url in urls):
        # It leaves out the value, which may have a secret.
        raise LockError("CERROJO_URL must look like http://A:7420,B:7420 or http://A:7420,http://B:7420")
    return [url.strip().rstrip("/") for url in urls]


def post(server: int, url: str, body: Json, limit: float, answers: queue.SimpleQueue[Answer]) -> None:
    sent = time.monotonic()
    try:
        request = Request(url, json.dumps(body).encode())
        request.add_header("Content-Type", "application/json")
        if BEARER:
            request.add_unredirected_header("Authorization", f"Bearer {BEARER}")
        try:
            response = urlopen(request, timeout=limit)
        except HTTPError as refusal:
            response = refusal
        with response:
            answers.put(Answer(server, sent, response.status, response.read().decode(errors="replace")))
    except (OSError, HTTPException, ValueError) as error:
        answers.put(Answer(server, sent, 0, str(error)))


class Lease:
    """Pass `token` to the resource. Call `check` before each step, or wait for `lost`."""

    def __init__(self, name: str, ttl: int) -> None:
        self.token: int | None = None
        self.lost = threading.Event()
        self._name, self._ttl, self._owner = name, ttl, secrets.token_hex(16)
        self._renew_at = self._stop_at = 0.0
        self._servers, self._server = servers(), 0

    def check(self) -> None:
        # The check reads the clock itself: after a pause of the process, it may run before the renewer.
        if time.monotonic() >= self._stop_at:
            self._lose("no renewal in time")
        if self.lost.is_set():
            raise LockLostError("the lock is lost")

    def _lose(self, reason: str) -> None:
        if not self.lost.is_set():
            self.lost.set()
            log(f"lost the lock: {reason}")

    def _call(self, path: str, fields: Json, deadline: float, due: float) -> Answer:
        """Sends copies to the next servers, from 1 s after the answer is due. The first answer counts."""
        body = {"name": self._name, "owner": self._owner, **fields}
        answers: queue.SimpleQueue[Answer] = queue.SimpleQueue()
        server, send_at = self._server, 0.0
        while (now := time.monotonic()) < deadline and (path == "release" or not self.lost.is_set()):
            if now >= send_at:
                url = f"{self._servers[server % len(self._servers)]}/v1/{path}"
                limit = max(0, due - now) + COPY_SECONDS
                threading.Thread(target=post, args=(server, url, body, limit, answers), daemon=True).start()
                # At a fixed rate, a round-robin balancer could send every copy to the same server.
                server, send_at = server + 1, max(due + 1, now + random.uniform(0.5, 1))
            with suppress(queue.Empty):
                answer = answers.get(timeout=min(send_at, deadline) - now)
                if answer.is_final(path):
                    self._server = answer.server
                    return answer
                log(f"retrying {path}: {answer.status or answer.text}")
                pause = 1 if answer.status == 429 else random.uniform(0.1, 0.5)
                send_at = min(send_at, time.monotonic() + pause)
        raise LockError(f"{path}: no answer in time")

    def _accept(self, grant: Json, sent: float) -> None:
        start = sent + grant["waited_ms"] / 1000
        usable = grant["valid_for_ms"] / 1000 - min(self._ttl / 4, GRACE_SECONDS_MAX)
        self._renew_at, self._stop_at = start + usable / 3, start + usable

    def _acquire(self, wait: int, label: str | None) -> None:
        fields = {"ttl": f"{self._ttl}s", "host": socket.gethostname(), "pid": os.getpid(), "label": label}
        fields["answer_within"] = "1s"
        end = time.monotonic() + wait
        while True:
            now, is_short = time.monotonic(), "answer_within" in fields
            fields["wait"] = f"{max(0, round((end - now) * 1000))}ms"
            answer = self._call("acquire", fields, end + CALL_SECONDS, now + 1 if is_short else end)
            if is_short and answer.status == 400 and "answer_within" in answer.text:
                del fields["answer_within"]  # A server of 0.1.0 waits in one request.
            elif answer.status != 202:
                break
            elif not json.loads(answer.text)["queued"]:
                self._server += 1  # Its store does not answer.
        grant = answer.grant()
        self._owner, self.token = grant["owner"], grant["token"] and int(grant["token"])
        self._accept(grant, answer.sent)
        # After a late answer, little of the validity is left.
        if time.monotonic() >= self._renew_at:
            self._renew(time.monotonic() + self._ttl)

    def _renew(self, deadline: float) -> None:
        answer = self._call("renew", {"ttl": f"{self._ttl}s"}, deadline, time.monotonic())
        grant = answer.grant()
        if (grant["token"] and int(grant["token"])) != self.token:
            raise LockLostError("its token changed")
        self._accept(grant, answer.sent)

    def _keep(self) -> None:
        try:
            while not self.lost.wait(self._renew_at - time.monotonic()):
                self._renew(self._stop_at)
        except Exception as error:  # noqa: BLE001 - Whatever ends the renewals must stop the work.
            self._lose(str(error))


@contextmanager
def lock(name: str, ttl: int = 30, wait: int = 60, label: str | None = None) -> Iterator[Lease]:
    """Holds the lock for a `with` block. Times are in seconds. Raises LockError unless it was held throughout."""
    lease = Lease(name, ttl)
    try:
        lease._acquire(wait, label)
        threading.Thread(target=lease._keep, daemon=True).start()
        lease.check()
        yield lease
        lease.check()
    finally:
        # This stops the renewer, and work that has outlived the block.
        lease.lost.set()
        # Also after a failed acquire: a request without an answer may have been granted.
        # If this fails, the TTL frees the lock.
        with suppress(LockError):
            lease._call("release", {}, time.monotonic() + CALL_SECONDS, time.monotonic())


def main() -> None:
    name = sys.argv[1] if len(sys.argv) > 1 else "report"
    ttl = int(os.environ.get("CERROJO_TTL_SECONDS") or 30)
    try:
        with lock(name, ttl, label=os.environ.get("CERROJO_LABEL") or None) as lease:
            # Your work goes here.
            print(f"holding with token {lease.token}", flush=True)
            for line in sys.stdin:
                lease.check()
                print(f"wrote {line.strip()} with token {lease.token}", flush=True)
    except LockError as error:
        sys.exit(f"failed: {error}")


if __name__ == "__main__":
    main()
