"""Hooks for `make openapi` that make acquisitions grantable and ensure that calls return."""

import schemathesis


@schemathesis.hook
def before_call(context, case, kwargs):
    if case.path == "/v1/locks/watch":
        end_watch(case)
    if case.meta.generation.mode.is_negative:
        invalidate_lenient(case)
    body = case.body
    if case.path != "/v1/locks/acquire" or not isinstance(body, dict) or case.meta.generation.mode.is_negative:
        return
    body.pop("waitForever", None)  # nothing would release the lock
    body["wait"] = "10ms"
    if len(str(body)) % 4:  # nearly all unmodified requests are out of range
        for name in ("leaseId", "lowestOpenRequestId", "limit", "lockDelay", "requestId"):
            body.pop(name, None)
        body["names"], body["ttl"] = ["abc"[len(str(body)) % 3]], "200ms"


def invalidate_lenient(case):
    """Invalidates values that the server accepts but the schema omits: null, bare seconds, [] for an object, and 1 for true."""
    if case.body == []:
        case.body = [0]
    for name, value in case.body.items() if isinstance(case.body, dict) else ():
        is_seconds = name in ("ttl", "wait", "lockDelay", "within") and isinstance(value, (int, float))
        is_empty_object = name in ("metadata", "outcome") and value == []
        if value is None or is_seconds or is_empty_object:
            case.body[name] = -1.5
    for parameter in case.operation.query:
        is_boolean = parameter.definition["schema"].get("type") == "boolean"
        if is_boolean and str(case.query.get(parameter.name)) in ("0", "1"):
            case.query[parameter.name] = "2"


def end_watch(case):
    """Requests a future revision, which the server rejects, because a watch would never end."""
    for values, name in ((case.query, "fromRevision"), (case.headers, "Last-Event-ID")):
        if str(values.get(name, 0)).isdecimal():
            values[name] = str(2**53 - 2)
