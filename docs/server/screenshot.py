"""Makes page.png anew: `python3 docs/server/screenshot.py target/debug/cerrojo`.

It needs Linux, unshare, ip and chromium. The server and the browser run in namespaces of their own.
So the picture shows a made-up host name, and the usual port is free.
"""

import base64
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

ADDRESS = "127.0.0.1:7420"
WIDTH = 1200
# A request for a lock that is taken becomes a waiter.
REQUESTS: list[dict[str, str | int]] = [
    {"name": "billing/invoices", "label": "monthly run", "host": "app-1", "pid": 4182, "ttl": "5m"},
    {"name": "billing/invoices", "label": "corrections", "host": "app-2", "pid": 977},
    {"name": "scheduler", "label": "leader", "host": "app-3", "pid": 1204, "ttl": "90s"},
    {"name": "video/encode", "label": "job 5817", "host": "gpu-1", "pid": 2260, "share": "2/3", "ttl": "10m"},
    {"name": "video/encode", "label": "job 5820", "host": "gpu-2", "pid": 3051, "share": "1/3", "ttl": "10m"},
    {"name": "video/encode", "label": "job 5821", "host": "gpu-1", "pid": 2304, "share": "1/3"},
]
# Chromium reads commands from descriptor 3, and answers on 4.
# It is root in the namespace, and so cannot use its sandbox.
CHROMIUM = """exec chromium --headless --no-sandbox --disable-gpu --disable-quic --no-first-run \
  --disable-background-networking --disable-component-update --disable-sync --no-proxy-server --hide-scrollbars \
  --user-data-dir=profile --remote-debugging-pipe 3<&0 4>&1 >/dev/null 2>&1"""


@contextmanager
def running(command: list[str], folder: str) -> Iterator[subprocess.Popen[bytes]]:
    environment = {"PATH": os.environ["PATH"], "HOME": folder, "TZ": "UTC"}
    with subprocess.Popen(
        command, cwd=folder, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


def screenshot(browser: subprocess.Popen[bytes]) -> bytes:
    assert browser.stdin and browser.stdout
    commands, answers = browser.stdin, browser.stdout
    session: dict[str, str] = {}

    def call(method: str, **params: object) -> Any:
        """Sends one command of the DevTools protocol, and returns its result."""
        commands.write(json.dumps({"id": 1, "method": method, "params": params, **session}).encode() + b"\0")
        commands.flush()
        while True:
            message = json.loads(b"".join(iter(lambda: answers.read(1) or sys.exit("chromium has ended"), b"\0")))
            if "id" in message:
                return message["result"]

    def evaluate(expression: str) -> Any:
        return call("Runtime.evaluate", expression=expression)["result"].get("value")

    session.update(call("Target.attachToTarget", flatten=True, **call("Target.createTarget", url="about:blank")))
    call("Emulation.setDeviceMetricsOverride", width=WIDTH, height=900, deviceScaleFactor=1, mobile=False)
    call("Emulation.setLocaleOverride", locale="en-GB")
    call("Page.navigate", url=f"http://{ADDRESS}/")
    for _ in range(60):
        time.sleep(1)
        text = evaluate("document.body.innerText") or ""
        if "Live" in text and all(str(request["label"]) in text for request in REQUESTS):
            height = evaluate("document.getElementById('table').getBoundingClientRect().bottom") + 20
            clip = {"x": 0, "y": 0, "width": WIDTH, "height": height, "scale": 1}
            return base64.b64decode(call("Page.captureScreenshot", clip=clip)["data"])
    sys.exit(f"the page does not show all holders and waiters:\n{text}")


def draw(program: str) -> None:
    socket.sethostname("locks-1")
    subprocess.run("PATH=$PATH:/usr/sbin ip link set lo up", shell=True, check=True)
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        server = stack.enter_context(running([program, "serve", "--store", "memory:"], folder))
        if not (server.stdout and server.stdout.readline()):
            sys.exit("the server did not start")
        for request in REQUESTS:
            connection = HTTPConnection(ADDRESS)
            stack.callback(connection.close)
            connection.request("POST", "/v1/acquire", json.dumps(request))
            time.sleep(3)
        browser = stack.enter_context(running(["sh", "-c", CHROMIUM], folder))
        Path(__file__).with_name("page.png").write_bytes(screenshot(browser))


match sys.argv[1:]:
    case ["--in-namespaces", program]:
        draw(os.path.abspath(program))
    case [program]:
        os.execvp(
            "unshare",
            ["unshare", "--map-root-user", "--net", "--uts", sys.executable, __file__, "--in-namespaces", program],
        )
    case _:
        sys.exit(__doc__)
