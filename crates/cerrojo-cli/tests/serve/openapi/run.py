"""Runs schemathesis, with hooks for the requests that would not end, or whose answer depends on the machine's speed."""

import json
import re
from typing import Any

import requests
import schemathesis
import schemathesis.cli

asked_for: set[str] = set()


@schemathesis.hook
def before_call(context: schemathesis.HookContext, case: schemathesis.Case, kwargs: dict[str, Any]) -> None:
    if case.path in ("/v1/acquire", "/v1/hold", "/v1/once") and isinstance(case.body, dict):
        bound_the_wait(case)
        lengthen_a_tiny_ttl(case)
    if case.path == "/v1/hold":
        kwargs["hooks"] = {"response": keep_the_first_line}


def bound_the_wait(case: schemathesis.Case) -> None:
    """The first request for a name stays as it is. A later one may find the lock held."""
    name = repr(case.body.get("name"))
    is_valid = case.meta is None or case.meta.generation.mode.is_positive
    if name in asked_for and (is_valid or case.body.get("wait") is None):
        case.body["wait"] = "1ms"
    asked_for.add(name)


def lengthen_a_tiny_ttl(case: schemathesis.Case) -> None:
    """On a busy machine such a lease ends before it is handed out, which is a 503. `renew` still gets these values."""
    if re.fullmatch(r"0*[1-9][0-9]{1,2}ms", str(case.body.get("ttl"))):
        case.body["ttl"] = "2s"


def keep_the_first_line(response: requests.Response, **_: Any) -> None:
    """The answer to a hold stays open until the client goes."""
    if response.status_code == 200:
        response._content = next(response.iter_lines()) + b"\n"
        response.close()


@schemathesis.deserializer("application/x-ndjson")
def read_the_line(context: schemathesis.DeserializationContext, response: schemathesis.Response) -> Any:
    return json.loads(response.content)


if __name__ == "__main__":
    schemathesis.cli.schemathesis()
