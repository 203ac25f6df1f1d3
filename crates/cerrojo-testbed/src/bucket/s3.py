"""moto's S3, one request at a time: without the lock, two conditional writes can both win."""

import logging
import sys
import threading
from collections.abc import Callable
from typing import Any

from moto.server import create_backend_app
from werkzeug.serving import run_simple

moto = create_backend_app("s3")
one = threading.Lock()


def app(environ: dict[str, Any], start: Callable[..., Any]) -> list[bytes]:
    with one:
        return [b"".join(moto(environ, start))]


logging.getLogger("werkzeug").setLevel(logging.ERROR)
run_simple("127.0.0.1", int(sys.argv[1]), app, threaded=True)
