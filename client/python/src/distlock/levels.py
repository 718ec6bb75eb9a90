"""The features that older servers lack.

A server ignores unknown fields, so an older one would execute a different request and report
success.
"""

from typing import Any, Dict, NamedTuple

from .proto import v1_pb2 as pb


class Need(NamedTuple):
    """The level that a server must report before the client sends it a request or field.

    It is 0 if an older server rejects the request or can safely ignore the field.
    """

    level: int = 0
    what: str = ""


# The level for features that every server supports if it reports a level at all. The first build
# reports none. Later builds reject what their cluster's level does not allow.
REPORTED = 1

# The requests and fields that the first build lacks. A field added later needs the newest level of
# the build that adds it, unless older servers can safely ignore it.
NEWER: Dict[str, Need] = {
    "AcquireRequest.attempt": Need(),  # the server undoes the request when its call ends
    "AcquireRequest.permits": Need(REPORTED, "permits"),
    "AcquireRequest.hold_at_most": Need(10, "maximum hold times"),
    "AcquireRequest.hold_at_least": Need(11, "minimum hold times"),
    "AcquireRequest.hold_limits": Need(),  # there are no maximum hold times
    "ReleaseRequest.request_id": Need(),  # a late retry may get the response that the hold has ended
    "ReleaseRequest.to_lease_id": Need(REPORTED, "handovers"),
    "ReleaseRequest.outcome": Need(),  # the release takes effect without it
    "AbandonRequest.request_ids": Need(),  # rejected without a request_id
    "AbandonRequest.end_lease": Need(),  # rejected without a request_id
    "AbandonRequest.unused": Need(),  # the lock stays closed
    "ForceReleaseRequest.reason": Need(),  # the break takes effect without it
    "ListRequest.owner": Need(REPORTED, "lists by owner"),
    "ListRequest.principal": Need(REPORTED, "lists by principal"),
    "ListRequest.waiting": Need(),  # never sent
    "ListRequest.contains": Need(),  # never sent
    "ListRequest.mode": Need(),  # never sent
    "ListRequest.metadata_key": Need(),  # never sent
    "ListLeasesRequest.owner": Need(),  # never sent
    "ListLeasesRequest.principal": Need(),  # never sent
    "KeepAliveRequest.recalls": Need(),  # there are no recalls
    "KeepAliveRequest.request_ids": Need(),  # the wait lasts as long as its call
    "RevokeRequest.own": Need(),  # the server may audit the revocation as forced
    "RevokeRequest.reason": Need(),  # the revocation takes effect without it
    "RevokeRequest.postpone": Need(),  # never sent
    "RevokeRequest.resume": Need(),  # never sent
    "SetMetadataRequest": Need(REPORTED, "metadata updates"),
    "RecallRequest": Need(REPORTED, "recalls"),
    "ExpectationsRequest": Need(),  # UNIMPLEMENTED
    "ContentionRequest": Need(),  # UNIMPLEMENTED
    "ExplainRequest": Need(),  # UNIMPLEMENTED
    "HealthRequest": Need(),  # UNIMPLEMENTED
    "HistoryRequest": Need(),  # UNIMPLEMENTED
    "WhoAmIRequest": Need(),  # UNIMPLEMENTED
}

_NO_NEED = Need()


def required_level(request: Any) -> Need:
    """Returns the level that a request needs."""
    key = ""
    if isinstance(request, pb.AcquireRequest) and request.HasField("hold_at_least"):  # the highest level comes first
        key = "AcquireRequest.hold_at_least"
    elif isinstance(request, pb.AcquireRequest):
        key = "AcquireRequest.hold_at_most" if request.HasField("hold_at_most") else "AcquireRequest.permits" if request.permits > 1 else ""
    elif isinstance(request, pb.ReleaseRequest):
        key = "ReleaseRequest.to_lease_id" if request.to_lease_id else ""
    elif isinstance(request, pb.ListRequest):
        key = "ListRequest.owner" if request.owner else "ListRequest.principal" if request.principal else ""
    elif isinstance(request, (pb.SetMetadataRequest, pb.RecallRequest)):
        key = type(request).__name__
    return NEWER[key] if key else _NO_NEED
