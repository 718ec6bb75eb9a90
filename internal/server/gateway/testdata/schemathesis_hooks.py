"""Hooks for `make openapi` that make acquisitions grantable and ensure that calls return."""

import schemathesis


@schemathesis.hook
def before_call(context, case, kwargs):
    if case.path == "/v1/locks/watch":
        end_watch(case)
    body = case.body
    if isinstance(body, dict) and case.meta.generation.mode.is_negative:
        invalidate_lenient(body)
    if case.path != "/v1/locks/acquire" or not isinstance(body, dict) or case.meta.generation.mode.is_negative:
        return
    body.pop("waitForever", None)  # nothing would release the lock
    body["wait"] = "10ms"
    if len(str(body)) % 4:  # nearly all unmodified requests are out of range
        for name in ("leaseId", "lowestOpenRequestId", "limit", "lockDelay", "requestId"):
            body.pop(name, None)
        body["names"], body["ttl"] = ["abc"[len(str(body)) % 3]], "200ms"


def invalidate_lenient(body):
    """Invalidates values that the server accepts but the schema omits: null and bare seconds."""
    for name, value in body.items():
        if value is None or name in ("ttl", "wait", "lockDelay", "within") and isinstance(value, (int, float)):
            body[name] = -1.5


def end_watch(case):
    """Requests a future revision, which the server rejects, because a watch would never end."""
    for values, name in ((case.query, "fromRevision"), (case.headers, "Last-Event-ID")):
        if str(values.get(name, 0)).isdecimal():
            values[name] = str(2**53 - 2)
