import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Consistency(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CONSISTENCY_UNSPECIFIED: _ClassVar[Consistency]
    CONSISTENCY_LINEARIZABLE: _ClassVar[Consistency]
    CONSISTENCY_STALE: _ClassVar[Consistency]

class Mode(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MODE_UNSPECIFIED: _ClassVar[Mode]
    MODE_EXCLUSIVE: _ClassVar[Mode]
    MODE_SHARED: _ClassVar[Mode]

class EndCause(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    END_CAUSE_UNSPECIFIED: _ClassVar[EndCause]
    END_CAUSE_RELEASED: _ClassVar[EndCause]
    END_CAUSE_EXPIRED: _ClassVar[EndCause]
    END_CAUSE_REVOKED: _ClassVar[EndCause]
    END_CAUSE_FORCE_RELEASED: _ClassVar[EndCause]
    END_CAUSE_UNDECLARED: _ClassVar[EndCause]
    END_CAUSE_RECALLED: _ClassVar[EndCause]
    END_CAUSE_OVERDUE: _ClassVar[EndCause]
    END_CAUSE_REPLACED: _ClassVar[EndCause]

class WaitReason(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    WAIT_REASON_UNSPECIFIED: _ClassVar[WaitReason]
    WAIT_REASON_HELD: _ClassVar[WaitReason]
    WAIT_REASON_PERMITS: _ClassVar[WaitReason]
    WAIT_REASON_GRACE: _ClassVar[WaitReason]
    WAIT_REASON_DELAY: _ClassVar[WaitReason]
    WAIT_REASON_QUEUE: _ClassVar[WaitReason]
    WAIT_REASON_OTHER_LOCK: _ClassVar[WaitReason]

class HistoryFilter(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    HISTORY_FILTER_UNSPECIFIED: _ClassVar[HistoryFilter]
    HISTORY_FILTER_FAILED: _ClassVar[HistoryFilter]
    HISTORY_FILTER_LATEST: _ClassVar[HistoryFilter]
    HISTORY_FILTER_LOCKS: _ClassVar[HistoryFilter]
CONSISTENCY_UNSPECIFIED: Consistency
CONSISTENCY_LINEARIZABLE: Consistency
CONSISTENCY_STALE: Consistency
MODE_UNSPECIFIED: Mode
MODE_EXCLUSIVE: Mode
MODE_SHARED: Mode
END_CAUSE_UNSPECIFIED: EndCause
END_CAUSE_RELEASED: EndCause
END_CAUSE_EXPIRED: EndCause
END_CAUSE_REVOKED: EndCause
END_CAUSE_FORCE_RELEASED: EndCause
END_CAUSE_UNDECLARED: EndCause
END_CAUSE_RECALLED: EndCause
END_CAUSE_OVERDUE: EndCause
END_CAUSE_REPLACED: EndCause
WAIT_REASON_UNSPECIFIED: WaitReason
WAIT_REASON_HELD: WaitReason
WAIT_REASON_PERMITS: WaitReason
WAIT_REASON_GRACE: WaitReason
WAIT_REASON_DELAY: WaitReason
WAIT_REASON_QUEUE: WaitReason
WAIT_REASON_OTHER_LOCK: WaitReason
HISTORY_FILTER_UNSPECIFIED: HistoryFilter
HISTORY_FILTER_FAILED: HistoryFilter
HISTORY_FILTER_LATEST: HistoryFilter
HISTORY_FILTER_LOCKS: HistoryFilter

class AcquireRequest(_message.Message):
    __slots__ = ("names", "mode", "limit", "lease_id", "ttl", "owner", "wait", "wait_forever", "lock_delay", "request_id", "lowest_open_request_id", "actor", "metadata", "attempt", "permits", "hold_at_most", "hold_limits", "hold_at_least", "standby", "replace", "slots")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAMES_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    WAIT_FOREVER_FIELD_NUMBER: _ClassVar[int]
    LOCK_DELAY_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    LOWEST_OPEN_REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    PERMITS_FIELD_NUMBER: _ClassVar[int]
    HOLD_AT_MOST_FIELD_NUMBER: _ClassVar[int]
    HOLD_LIMITS_FIELD_NUMBER: _ClassVar[int]
    HOLD_AT_LEAST_FIELD_NUMBER: _ClassVar[int]
    STANDBY_FIELD_NUMBER: _ClassVar[int]
    REPLACE_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    mode: Mode
    limit: int
    lease_id: int
    ttl: _duration_pb2.Duration
    owner: str
    wait: _duration_pb2.Duration
    wait_forever: bool
    lock_delay: _duration_pb2.Duration
    request_id: int
    lowest_open_request_id: int
    actor: str
    metadata: _containers.ScalarMap[str, str]
    attempt: int
    permits: int
    hold_at_most: _duration_pb2.Duration
    hold_limits: bool
    hold_at_least: _duration_pb2.Duration
    standby: bool
    replace: Replacement
    slots: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, names: _Optional[_Iterable[str]] = ..., mode: _Optional[_Union[Mode, str]] = ..., limit: _Optional[int] = ..., lease_id: _Optional[int] = ..., ttl: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., owner: _Optional[str] = ..., wait: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., wait_forever: _Optional[bool] = ..., lock_delay: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., request_id: _Optional[int] = ..., lowest_open_request_id: _Optional[int] = ..., actor: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ..., attempt: _Optional[int] = ..., permits: _Optional[int] = ..., hold_at_most: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., hold_limits: _Optional[bool] = ..., hold_at_least: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., standby: _Optional[bool] = ..., replace: _Optional[_Union[Replacement, _Mapping]] = ..., slots: _Optional[_Iterable[str]] = ...) -> None: ...

class Replacement(_message.Message):
    __slots__ = ("within", "by", "reason", "resumes_request_id")
    WITHIN_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    RESUMES_REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    within: _duration_pb2.Duration
    by: str
    reason: str
    resumes_request_id: int
    def __init__(self, within: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., by: _Optional[str] = ..., reason: _Optional[str] = ..., resumes_request_id: _Optional[int] = ...) -> None: ...

class AcquireResponse(_message.Message):
    __slots__ = ("hold",)
    HOLD_FIELD_NUMBER: _ClassVar[int]
    hold: Hold
    def __init__(self, hold: _Optional[_Union[Hold, _Mapping]] = ...) -> None: ...

class Hold(_message.Message):
    __slots__ = ("token", "lease_id", "ttl", "mode", "locks", "request_id", "granted_at", "permits", "hold_at_most")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    PERMITS_FIELD_NUMBER: _ClassVar[int]
    HOLD_AT_MOST_FIELD_NUMBER: _ClassVar[int]
    token: int
    lease_id: int
    ttl: _duration_pb2.Duration
    mode: Mode
    locks: _containers.RepeatedCompositeFieldContainer[HeldLock]
    request_id: int
    granted_at: _timestamp_pb2.Timestamp
    permits: int
    hold_at_most: _duration_pb2.Duration
    def __init__(self, token: _Optional[int] = ..., lease_id: _Optional[int] = ..., ttl: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., mode: _Optional[_Union[Mode, str]] = ..., locks: _Optional[_Iterable[_Union[HeldLock, _Mapping]]] = ..., request_id: _Optional[int] = ..., granted_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., permits: _Optional[int] = ..., hold_at_most: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class HeldLock(_message.Message):
    __slots__ = ("name", "floor", "slots", "slot_names")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FLOOR_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    SLOT_NAMES_FIELD_NUMBER: _ClassVar[int]
    name: str
    floor: int
    slots: _containers.RepeatedScalarFieldContainer[int]
    slot_names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., floor: _Optional[int] = ..., slots: _Optional[_Iterable[int]] = ..., slot_names: _Optional[_Iterable[str]] = ...) -> None: ...

class ReleaseRequest(_message.Message):
    __slots__ = ("token", "lease_id", "name", "request_id", "to_lease_id", "outcome")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    TO_LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    token: int
    lease_id: int
    name: str
    request_id: int
    to_lease_id: int
    outcome: Outcome
    def __init__(self, token: _Optional[int] = ..., lease_id: _Optional[int] = ..., name: _Optional[str] = ..., request_id: _Optional[int] = ..., to_lease_id: _Optional[int] = ..., outcome: _Optional[_Union[Outcome, _Mapping]] = ...) -> None: ...

class ReleaseResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Outcome(_message.Message):
    __slots__ = ("succeeded", "detail")
    SUCCEEDED_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    succeeded: bool
    detail: str
    def __init__(self, succeeded: _Optional[bool] = ..., detail: _Optional[str] = ...) -> None: ...

class SetMetadataRequest(_message.Message):
    __slots__ = ("lease_id", "name", "token", "metadata", "replaces")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    REPLACES_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    name: str
    token: int
    metadata: _containers.ScalarMap[str, str]
    replaces: int
    def __init__(self, lease_id: _Optional[int] = ..., name: _Optional[str] = ..., token: _Optional[int] = ..., metadata: _Optional[_Mapping[str, str]] = ..., replaces: _Optional[int] = ...) -> None: ...

class SetMetadataResponse(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...

class RecallRequest(_message.Message):
    __slots__ = ("name", "token", "within", "by", "reason", "to_lease_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    WITHIN_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    TO_LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    token: int
    within: _duration_pb2.Duration
    by: str
    reason: str
    to_lease_id: int
    def __init__(self, name: _Optional[str] = ..., token: _Optional[int] = ..., within: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., by: _Optional[str] = ..., reason: _Optional[str] = ..., to_lease_id: _Optional[int] = ...) -> None: ...

class RecallResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Recall(_message.Message):
    __slots__ = ("token", "remaining", "reason", "by", "by_principal", "to_lease_id", "lease_id", "revision", "hold_limit")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    BY_PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    TO_LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    HOLD_LIMIT_FIELD_NUMBER: _ClassVar[int]
    token: int
    remaining: _duration_pb2.Duration
    reason: str
    by: str
    by_principal: str
    to_lease_id: int
    lease_id: int
    revision: int
    hold_limit: bool
    def __init__(self, token: _Optional[int] = ..., remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., reason: _Optional[str] = ..., by: _Optional[str] = ..., by_principal: _Optional[str] = ..., to_lease_id: _Optional[int] = ..., lease_id: _Optional[int] = ..., revision: _Optional[int] = ..., hold_limit: _Optional[bool] = ...) -> None: ...

class AbandonRequest(_message.Message):
    __slots__ = ("request_id", "lease_id", "request_ids", "end_lease", "unused")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_IDS_FIELD_NUMBER: _ClassVar[int]
    END_LEASE_FIELD_NUMBER: _ClassVar[int]
    UNUSED_FIELD_NUMBER: _ClassVar[int]
    request_id: int
    lease_id: int
    request_ids: _containers.RepeatedScalarFieldContainer[int]
    end_lease: bool
    unused: bool
    def __init__(self, request_id: _Optional[int] = ..., lease_id: _Optional[int] = ..., request_ids: _Optional[_Iterable[int]] = ..., end_lease: _Optional[bool] = ..., unused: _Optional[bool] = ...) -> None: ...

class AbandonResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetRequest(_message.Message):
    __slots__ = ("name", "consistency")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    name: str
    consistency: Consistency
    def __init__(self, name: _Optional[str] = ..., consistency: _Optional[_Union[Consistency, str]] = ...) -> None: ...

class GetResponse(_message.Message):
    __slots__ = ("lock", "revision")
    LOCK_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    lock: Lock
    revision: int
    def __init__(self, lock: _Optional[_Union[Lock, _Mapping]] = ..., revision: _Optional[int] = ...) -> None: ...

class ListRequest(_message.Message):
    __slots__ = ("prefix", "page_size", "page_token", "consistency", "owner", "principal", "waiting", "contains", "mode", "metadata_key")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    CONTAINS_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    METADATA_KEY_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    page_size: int
    page_token: str
    consistency: Consistency
    owner: str
    principal: str
    waiting: bool
    contains: str
    mode: str
    metadata_key: str
    def __init__(self, prefix: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., owner: _Optional[str] = ..., principal: _Optional[str] = ..., waiting: _Optional[bool] = ..., contains: _Optional[str] = ..., mode: _Optional[str] = ..., metadata_key: _Optional[str] = ...) -> None: ...

class ListResponse(_message.Message):
    __slots__ = ("locks", "next_page_token", "revision")
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    locks: _containers.RepeatedCompositeFieldContainer[Lock]
    next_page_token: str
    revision: int
    def __init__(self, locks: _Optional[_Iterable[_Union[Lock, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., revision: _Optional[int] = ...) -> None: ...

class Lock(_message.Message):
    __slots__ = ("name", "holders", "waiters", "waiter_count", "limit", "delay_remaining", "declared", "clock", "last_token", "holder_count", "permits", "grace", "min_hold_remaining", "refusals", "closures", "grace_remaining", "slots", "all_slots_closed")
    NAME_FIELD_NUMBER: _ClassVar[int]
    HOLDERS_FIELD_NUMBER: _ClassVar[int]
    WAITERS_FIELD_NUMBER: _ClassVar[int]
    WAITER_COUNT_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    DELAY_REMAINING_FIELD_NUMBER: _ClassVar[int]
    DECLARED_FIELD_NUMBER: _ClassVar[int]
    CLOCK_FIELD_NUMBER: _ClassVar[int]
    LAST_TOKEN_FIELD_NUMBER: _ClassVar[int]
    HOLDER_COUNT_FIELD_NUMBER: _ClassVar[int]
    PERMITS_FIELD_NUMBER: _ClassVar[int]
    GRACE_FIELD_NUMBER: _ClassVar[int]
    MIN_HOLD_REMAINING_FIELD_NUMBER: _ClassVar[int]
    REFUSALS_FIELD_NUMBER: _ClassVar[int]
    CLOSURES_FIELD_NUMBER: _ClassVar[int]
    GRACE_REMAINING_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    ALL_SLOTS_CLOSED_FIELD_NUMBER: _ClassVar[int]
    name: str
    holders: _containers.RepeatedCompositeFieldContainer[Holder]
    waiters: _containers.RepeatedCompositeFieldContainer[Waiter]
    waiter_count: int
    limit: int
    delay_remaining: _duration_pb2.Duration
    declared: bool
    clock: int
    last_token: int
    holder_count: int
    permits: int
    grace: bool
    min_hold_remaining: _duration_pb2.Duration
    refusals: Refusals
    closures: _containers.RepeatedCompositeFieldContainer[Closure]
    grace_remaining: _duration_pb2.Duration
    slots: _containers.RepeatedScalarFieldContainer[str]
    all_slots_closed: bool
    def __init__(self, name: _Optional[str] = ..., holders: _Optional[_Iterable[_Union[Holder, _Mapping]]] = ..., waiters: _Optional[_Iterable[_Union[Waiter, _Mapping]]] = ..., waiter_count: _Optional[int] = ..., limit: _Optional[int] = ..., delay_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., declared: _Optional[bool] = ..., clock: _Optional[int] = ..., last_token: _Optional[int] = ..., holder_count: _Optional[int] = ..., permits: _Optional[int] = ..., grace: _Optional[bool] = ..., min_hold_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., refusals: _Optional[_Union[Refusals, _Mapping]] = ..., closures: _Optional[_Iterable[_Union[Closure, _Mapping]]] = ..., grace_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., slots: _Optional[_Iterable[str]] = ..., all_slots_closed: _Optional[bool] = ...) -> None: ...

class Refusals(_message.Message):
    __slots__ = ("count", "since", "last_minute", "last_at", "reason", "name", "owner", "principal")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    LAST_MINUTE_FIELD_NUMBER: _ClassVar[int]
    LAST_AT_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    count: int
    since: _timestamp_pb2.Timestamp
    last_minute: int
    last_at: _timestamp_pb2.Timestamp
    reason: str
    name: str
    owner: str
    principal: str
    def __init__(self, count: _Optional[int] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., last_minute: _Optional[int] = ..., last_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., reason: _Optional[str] = ..., name: _Optional[str] = ..., owner: _Optional[str] = ..., principal: _Optional[str] = ...) -> None: ...

class Holder(_message.Message):
    __slots__ = ("token", "floor", "lease_id", "owner", "mode", "since", "actor", "metadata", "lock_delay", "principal", "permits", "metadata_revision", "recall", "handed_over_by", "slots", "hold_at_most", "hold_remaining", "lease_ended", "claim_remaining", "slot_names", "changed_at")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    FLOOR_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    LOCK_DELAY_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    PERMITS_FIELD_NUMBER: _ClassVar[int]
    METADATA_REVISION_FIELD_NUMBER: _ClassVar[int]
    RECALL_FIELD_NUMBER: _ClassVar[int]
    HANDED_OVER_BY_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    HOLD_AT_MOST_FIELD_NUMBER: _ClassVar[int]
    HOLD_REMAINING_FIELD_NUMBER: _ClassVar[int]
    LEASE_ENDED_FIELD_NUMBER: _ClassVar[int]
    CLAIM_REMAINING_FIELD_NUMBER: _ClassVar[int]
    SLOT_NAMES_FIELD_NUMBER: _ClassVar[int]
    CHANGED_AT_FIELD_NUMBER: _ClassVar[int]
    token: int
    floor: int
    lease_id: int
    owner: str
    mode: Mode
    since: _timestamp_pb2.Timestamp
    actor: str
    metadata: _containers.ScalarMap[str, str]
    lock_delay: _duration_pb2.Duration
    principal: str
    permits: int
    metadata_revision: int
    recall: Recall
    handed_over_by: int
    slots: _containers.RepeatedScalarFieldContainer[int]
    hold_at_most: _duration_pb2.Duration
    hold_remaining: _duration_pb2.Duration
    lease_ended: bool
    claim_remaining: _duration_pb2.Duration
    slot_names: _containers.RepeatedScalarFieldContainer[str]
    changed_at: _timestamp_pb2.Timestamp
    def __init__(self, token: _Optional[int] = ..., floor: _Optional[int] = ..., lease_id: _Optional[int] = ..., owner: _Optional[str] = ..., mode: _Optional[_Union[Mode, str]] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., actor: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ..., lock_delay: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., principal: _Optional[str] = ..., permits: _Optional[int] = ..., metadata_revision: _Optional[int] = ..., recall: _Optional[_Union[Recall, _Mapping]] = ..., handed_over_by: _Optional[int] = ..., slots: _Optional[_Iterable[int]] = ..., hold_at_most: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., hold_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., lease_ended: _Optional[bool] = ..., claim_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., slot_names: _Optional[_Iterable[str]] = ..., changed_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class Waiter(_message.Message):
    __slots__ = ("lease_id", "owner", "mode", "since", "actor", "metadata", "limit", "principal", "permits", "reason", "lease_ended", "standby", "replacing", "slots")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    PERMITS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    LEASE_ENDED_FIELD_NUMBER: _ClassVar[int]
    STANDBY_FIELD_NUMBER: _ClassVar[int]
    REPLACING_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    owner: str
    mode: Mode
    since: _timestamp_pb2.Timestamp
    actor: str
    metadata: _containers.ScalarMap[str, str]
    limit: int
    principal: str
    permits: int
    reason: WaitReason
    lease_ended: bool
    standby: bool
    replacing: bool
    slots: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, lease_id: _Optional[int] = ..., owner: _Optional[str] = ..., mode: _Optional[_Union[Mode, str]] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., actor: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ..., limit: _Optional[int] = ..., principal: _Optional[str] = ..., permits: _Optional[int] = ..., reason: _Optional[_Union[WaitReason, str]] = ..., lease_ended: _Optional[bool] = ..., standby: _Optional[bool] = ..., replacing: _Optional[bool] = ..., slots: _Optional[_Iterable[str]] = ...) -> None: ...

class ExplainRequest(_message.Message):
    __slots__ = ("name", "consistency")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    name: str
    consistency: Consistency
    def __init__(self, name: _Optional[str] = ..., consistency: _Optional[_Union[Consistency, str]] = ...) -> None: ...

class ExplainResponse(_message.Message):
    __slots__ = ("lock", "holders", "waiters", "parties", "roots", "cycle", "revision")
    LOCK_FIELD_NUMBER: _ClassVar[int]
    HOLDERS_FIELD_NUMBER: _ClassVar[int]
    WAITERS_FIELD_NUMBER: _ClassVar[int]
    PARTIES_FIELD_NUMBER: _ClassVar[int]
    ROOTS_FIELD_NUMBER: _ClassVar[int]
    CYCLE_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    lock: Lock
    holders: _containers.RepeatedScalarFieldContainer[int]
    waiters: _containers.RepeatedScalarFieldContainer[int]
    parties: _containers.RepeatedCompositeFieldContainer[Party]
    roots: _containers.RepeatedScalarFieldContainer[int]
    cycle: _containers.RepeatedScalarFieldContainer[int]
    revision: int
    def __init__(self, lock: _Optional[_Union[Lock, _Mapping]] = ..., holders: _Optional[_Iterable[int]] = ..., waiters: _Optional[_Iterable[int]] = ..., parties: _Optional[_Iterable[_Union[Party, _Mapping]]] = ..., roots: _Optional[_Iterable[int]] = ..., cycle: _Optional[_Iterable[int]] = ..., revision: _Optional[int] = ...) -> None: ...

class Party(_message.Message):
    __slots__ = ("name", "token", "lease_id", "owner", "principal", "mode", "permits", "since", "renewal", "lease_remaining", "recall", "hold_remaining", "blockers", "waits", "truncated", "waits_inferred", "lease_ended", "replacing", "slots", "slot_names", "progress", "changed_at")
    class Renewal(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        RENEWAL_UNSPECIFIED: _ClassVar[Party.Renewal]
        RENEWAL_ON_TIME: _ClassVar[Party.Renewal]
        RENEWAL_LATE: _ClassVar[Party.Renewal]
    RENEWAL_UNSPECIFIED: Party.Renewal
    RENEWAL_ON_TIME: Party.Renewal
    RENEWAL_LATE: Party.Renewal
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    PERMITS_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    RENEWAL_FIELD_NUMBER: _ClassVar[int]
    LEASE_REMAINING_FIELD_NUMBER: _ClassVar[int]
    RECALL_FIELD_NUMBER: _ClassVar[int]
    HOLD_REMAINING_FIELD_NUMBER: _ClassVar[int]
    BLOCKERS_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    TRUNCATED_FIELD_NUMBER: _ClassVar[int]
    WAITS_INFERRED_FIELD_NUMBER: _ClassVar[int]
    LEASE_ENDED_FIELD_NUMBER: _ClassVar[int]
    REPLACING_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    SLOT_NAMES_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    CHANGED_AT_FIELD_NUMBER: _ClassVar[int]
    name: str
    token: int
    lease_id: int
    owner: str
    principal: str
    mode: Mode
    permits: int
    since: _timestamp_pb2.Timestamp
    renewal: Party.Renewal
    lease_remaining: _duration_pb2.Duration
    recall: Recall
    hold_remaining: _duration_pb2.Duration
    blockers: _containers.RepeatedCompositeFieldContainer[Blocker]
    waits: _containers.RepeatedScalarFieldContainer[int]
    truncated: bool
    waits_inferred: bool
    lease_ended: bool
    replacing: bool
    slots: _containers.RepeatedScalarFieldContainer[int]
    slot_names: _containers.RepeatedScalarFieldContainer[str]
    progress: str
    changed_at: _timestamp_pb2.Timestamp
    def __init__(self, name: _Optional[str] = ..., token: _Optional[int] = ..., lease_id: _Optional[int] = ..., owner: _Optional[str] = ..., principal: _Optional[str] = ..., mode: _Optional[_Union[Mode, str]] = ..., permits: _Optional[int] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., renewal: _Optional[_Union[Party.Renewal, str]] = ..., lease_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., recall: _Optional[_Union[Recall, _Mapping]] = ..., hold_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., blockers: _Optional[_Iterable[_Union[Blocker, _Mapping]]] = ..., waits: _Optional[_Iterable[int]] = ..., truncated: _Optional[bool] = ..., waits_inferred: _Optional[bool] = ..., lease_ended: _Optional[bool] = ..., replacing: _Optional[bool] = ..., slots: _Optional[_Iterable[int]] = ..., slot_names: _Optional[_Iterable[str]] = ..., progress: _Optional[str] = ..., changed_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class Blocker(_message.Message):
    __slots__ = ("name", "reason", "position", "parties", "holder_count", "limit", "permits", "delay_remaining", "min_hold_remaining", "closures", "grace_remaining")
    NAME_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    PARTIES_FIELD_NUMBER: _ClassVar[int]
    HOLDER_COUNT_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    PERMITS_FIELD_NUMBER: _ClassVar[int]
    DELAY_REMAINING_FIELD_NUMBER: _ClassVar[int]
    MIN_HOLD_REMAINING_FIELD_NUMBER: _ClassVar[int]
    CLOSURES_FIELD_NUMBER: _ClassVar[int]
    GRACE_REMAINING_FIELD_NUMBER: _ClassVar[int]
    name: str
    reason: WaitReason
    position: int
    parties: _containers.RepeatedScalarFieldContainer[int]
    holder_count: int
    limit: int
    permits: int
    delay_remaining: _duration_pb2.Duration
    min_hold_remaining: _duration_pb2.Duration
    closures: _containers.RepeatedCompositeFieldContainer[Closure]
    grace_remaining: _duration_pb2.Duration
    def __init__(self, name: _Optional[str] = ..., reason: _Optional[_Union[WaitReason, str]] = ..., position: _Optional[int] = ..., parties: _Optional[_Iterable[int]] = ..., holder_count: _Optional[int] = ..., limit: _Optional[int] = ..., permits: _Optional[int] = ..., delay_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., min_hold_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., closures: _Optional[_Iterable[_Union[Closure, _Mapping]]] = ..., grace_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class CheckTokenRequest(_message.Message):
    __slots__ = ("name", "token")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    name: str
    token: int
    def __init__(self, name: _Optional[str] = ..., token: _Optional[int] = ...) -> None: ...

class CheckTokenResponse(_message.Message):
    __slots__ = ("live", "current_token", "last_token", "floor", "recall")
    LIVE_FIELD_NUMBER: _ClassVar[int]
    CURRENT_TOKEN_FIELD_NUMBER: _ClassVar[int]
    LAST_TOKEN_FIELD_NUMBER: _ClassVar[int]
    FLOOR_FIELD_NUMBER: _ClassVar[int]
    RECALL_FIELD_NUMBER: _ClassVar[int]
    live: bool
    current_token: int
    last_token: int
    floor: int
    recall: Recall
    def __init__(self, live: _Optional[bool] = ..., current_token: _Optional[int] = ..., last_token: _Optional[int] = ..., floor: _Optional[int] = ..., recall: _Optional[_Union[Recall, _Mapping]] = ...) -> None: ...

class ForceReleaseRequest(_message.Message):
    __slots__ = ("name", "token", "by", "reason", "if_held")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    IF_HELD_FIELD_NUMBER: _ClassVar[int]
    name: str
    token: int
    by: str
    reason: str
    if_held: bool
    def __init__(self, name: _Optional[str] = ..., token: _Optional[int] = ..., by: _Optional[str] = ..., reason: _Optional[str] = ..., if_held: _Optional[bool] = ...) -> None: ...

class ForceReleaseResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CloseRequest(_message.Message):
    __slots__ = ("name", "duration", "by", "reason", "slot", "slots")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DURATION_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    duration: _duration_pb2.Duration
    by: str
    reason: str
    slot: str
    slots: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., duration: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., by: _Optional[str] = ..., reason: _Optional[str] = ..., slot: _Optional[str] = ..., slots: _Optional[_Iterable[str]] = ...) -> None: ...

class CloseResponse(_message.Message):
    __slots__ = ("closure", "replaced", "closures", "opens_at", "warnings")
    CLOSURE_FIELD_NUMBER: _ClassVar[int]
    REPLACED_FIELD_NUMBER: _ClassVar[int]
    CLOSURES_FIELD_NUMBER: _ClassVar[int]
    OPENS_AT_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    closure: Closure
    replaced: Closure
    closures: _containers.RepeatedCompositeFieldContainer[Closure]
    opens_at: _timestamp_pb2.Timestamp
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, closure: _Optional[_Union[Closure, _Mapping]] = ..., replaced: _Optional[_Union[Closure, _Mapping]] = ..., closures: _Optional[_Iterable[_Union[Closure, _Mapping]]] = ..., opens_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class OpenRequest(_message.Message):
    __slots__ = ("name", "slot", "by", "reason", "since", "own", "all")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    OWN_FIELD_NUMBER: _ClassVar[int]
    ALL_FIELD_NUMBER: _ClassVar[int]
    name: str
    slot: str
    by: str
    reason: str
    since: _timestamp_pb2.Timestamp
    own: bool
    all: bool
    def __init__(self, name: _Optional[str] = ..., slot: _Optional[str] = ..., by: _Optional[str] = ..., reason: _Optional[str] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., own: _Optional[bool] = ..., all: _Optional[bool] = ...) -> None: ...

class OpenResponse(_message.Message):
    __slots__ = ("ended", "closures", "opens_at")
    ENDED_FIELD_NUMBER: _ClassVar[int]
    CLOSURES_FIELD_NUMBER: _ClassVar[int]
    OPENS_AT_FIELD_NUMBER: _ClassVar[int]
    ended: _containers.RepeatedCompositeFieldContainer[Closure]
    closures: _containers.RepeatedCompositeFieldContainer[Closure]
    opens_at: _timestamp_pb2.Timestamp
    def __init__(self, ended: _Optional[_Iterable[_Union[Closure, _Mapping]]] = ..., closures: _Optional[_Iterable[_Union[Closure, _Mapping]]] = ..., opens_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class Closure(_message.Message):
    __slots__ = ("by", "principal", "reason", "slot", "min_hold", "since", "remaining", "until", "held_by", "unlisted")
    BY_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    MIN_HOLD_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    HELD_BY_FIELD_NUMBER: _ClassVar[int]
    UNLISTED_FIELD_NUMBER: _ClassVar[int]
    by: str
    principal: str
    reason: str
    slot: ClosedSlot
    min_hold: bool
    since: _timestamp_pb2.Timestamp
    remaining: _duration_pb2.Duration
    until: _timestamp_pb2.Timestamp
    held_by: int
    unlisted: bool
    def __init__(self, by: _Optional[str] = ..., principal: _Optional[str] = ..., reason: _Optional[str] = ..., slot: _Optional[_Union[ClosedSlot, _Mapping]] = ..., min_hold: _Optional[bool] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., until: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., held_by: _Optional[int] = ..., unlisted: _Optional[bool] = ...) -> None: ...

class ClosedSlot(_message.Message):
    __slots__ = ("number", "name")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    number: int
    name: str
    def __init__(self, number: _Optional[int] = ..., name: _Optional[str] = ...) -> None: ...

class WatchRequest(_message.Message):
    __slots__ = ("prefix", "from_revision")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    FROM_REVISION_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    from_revision: int
    def __init__(self, prefix: _Optional[str] = ..., from_revision: _Optional[int] = ...) -> None: ...

class WatchResponse(_message.Message):
    __slots__ = ("events", "revision")
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    events: _containers.RepeatedCompositeFieldContainer[Event]
    revision: int
    def __init__(self, events: _Optional[_Iterable[_Union[Event, _Mapping]]] = ..., revision: _Optional[int] = ...) -> None: ...

class Event(_message.Message):
    __slots__ = ("revision", "kind", "name", "lease_id", "owner", "token", "floor", "mode", "cause", "by", "time", "delay", "principal", "by_principal", "reason", "within", "handed_over_by", "outcome", "closure", "replacing", "slot_names")
    class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        KIND_UNSPECIFIED: _ClassVar[Event.Kind]
        KIND_QUEUED: _ClassVar[Event.Kind]
        KIND_GRANTED: _ClassVar[Event.Kind]
        KIND_ENDED: _ClassVar[Event.Kind]
        KIND_ABANDONED: _ClassVar[Event.Kind]
        KIND_DELAY_STARTED: _ClassVar[Event.Kind]
        KIND_DELAY_ENDED: _ClassVar[Event.Kind]
        KIND_DECLARED: _ClassVar[Event.Kind]
        KIND_UNDECLARED: _ClassVar[Event.Kind]
        KIND_CHANGED: _ClassVar[Event.Kind]
        KIND_RECALLED: _ClassVar[Event.Kind]
    KIND_UNSPECIFIED: Event.Kind
    KIND_QUEUED: Event.Kind
    KIND_GRANTED: Event.Kind
    KIND_ENDED: Event.Kind
    KIND_ABANDONED: Event.Kind
    KIND_DELAY_STARTED: Event.Kind
    KIND_DELAY_ENDED: Event.Kind
    KIND_DECLARED: Event.Kind
    KIND_UNDECLARED: Event.Kind
    KIND_CHANGED: Event.Kind
    KIND_RECALLED: Event.Kind
    REVISION_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    FLOOR_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    DELAY_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    BY_PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    WITHIN_FIELD_NUMBER: _ClassVar[int]
    HANDED_OVER_BY_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    CLOSURE_FIELD_NUMBER: _ClassVar[int]
    REPLACING_FIELD_NUMBER: _ClassVar[int]
    SLOT_NAMES_FIELD_NUMBER: _ClassVar[int]
    revision: int
    kind: Event.Kind
    name: str
    lease_id: int
    owner: str
    token: int
    floor: int
    mode: Mode
    cause: EndCause
    by: str
    time: _timestamp_pb2.Timestamp
    delay: _duration_pb2.Duration
    principal: str
    by_principal: str
    reason: str
    within: _duration_pb2.Duration
    handed_over_by: int
    outcome: Outcome
    closure: Closure
    replacing: bool
    slot_names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, revision: _Optional[int] = ..., kind: _Optional[_Union[Event.Kind, str]] = ..., name: _Optional[str] = ..., lease_id: _Optional[int] = ..., owner: _Optional[str] = ..., token: _Optional[int] = ..., floor: _Optional[int] = ..., mode: _Optional[_Union[Mode, str]] = ..., cause: _Optional[_Union[EndCause, str]] = ..., by: _Optional[str] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., delay: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., principal: _Optional[str] = ..., by_principal: _Optional[str] = ..., reason: _Optional[str] = ..., within: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., handed_over_by: _Optional[int] = ..., outcome: _Optional[_Union[Outcome, _Mapping]] = ..., closure: _Optional[_Union[Closure, _Mapping]] = ..., replacing: _Optional[bool] = ..., slot_names: _Optional[_Iterable[str]] = ...) -> None: ...

class HistoryRequest(_message.Message):
    __slots__ = ("name", "prefix", "since", "until", "at", "page_size", "page_token", "consistency", "filter", "contains")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    AT_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    CONTAINS_FIELD_NUMBER: _ClassVar[int]
    name: str
    prefix: str
    since: _timestamp_pb2.Timestamp
    until: _timestamp_pb2.Timestamp
    at: _timestamp_pb2.Timestamp
    page_size: int
    page_token: str
    consistency: Consistency
    filter: HistoryFilter
    contains: str
    def __init__(self, name: _Optional[str] = ..., prefix: _Optional[str] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., until: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., filter: _Optional[_Union[HistoryFilter, str]] = ..., contains: _Optional[str] = ...) -> None: ...

class HistoryResponse(_message.Message):
    __slots__ = ("entries", "next_page_token", "since", "gaps", "node_id", "closed_periods", "filter", "shortened", "contains", "searched_to")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    GAPS_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    CLOSED_PERIODS_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    SHORTENED_FIELD_NUMBER: _ClassVar[int]
    CONTAINS_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_TO_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[HistoryEntry]
    next_page_token: str
    since: _timestamp_pb2.Timestamp
    gaps: _containers.RepeatedCompositeFieldContainer[HistoryGap]
    node_id: str
    closed_periods: _containers.RepeatedCompositeFieldContainer[HistoryClosedPeriod]
    filter: HistoryFilter
    shortened: bool
    contains: str
    searched_to: str
    def __init__(self, entries: _Optional[_Iterable[_Union[HistoryEntry, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., gaps: _Optional[_Iterable[_Union[HistoryGap, _Mapping]]] = ..., node_id: _Optional[str] = ..., closed_periods: _Optional[_Iterable[_Union[HistoryClosedPeriod, _Mapping]]] = ..., filter: _Optional[_Union[HistoryFilter, str]] = ..., shortened: _Optional[bool] = ..., contains: _Optional[str] = ..., searched_to: _Optional[str] = ...) -> None: ...

class HistoryClosedPeriod(_message.Message):
    __slots__ = ("name", "token", "lease_id", "owner", "principal", "closed_at", "ended_at", "hold_at_least", "cause", "by", "by_principal", "reason", "end_unknown", "closure")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    CLOSED_AT_FIELD_NUMBER: _ClassVar[int]
    ENDED_AT_FIELD_NUMBER: _ClassVar[int]
    HOLD_AT_LEAST_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    BY_PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    END_UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    CLOSURE_FIELD_NUMBER: _ClassVar[int]
    name: str
    token: int
    lease_id: int
    owner: str
    principal: str
    closed_at: _timestamp_pb2.Timestamp
    ended_at: _timestamp_pb2.Timestamp
    hold_at_least: _duration_pb2.Duration
    cause: EndCause
    by: str
    by_principal: str
    reason: str
    end_unknown: bool
    closure: Closure
    def __init__(self, name: _Optional[str] = ..., token: _Optional[int] = ..., lease_id: _Optional[int] = ..., owner: _Optional[str] = ..., principal: _Optional[str] = ..., closed_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., ended_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., hold_at_least: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., cause: _Optional[_Union[EndCause, str]] = ..., by: _Optional[str] = ..., by_principal: _Optional[str] = ..., reason: _Optional[str] = ..., end_unknown: _Optional[bool] = ..., closure: _Optional[_Union[Closure, _Mapping]] = ...) -> None: ...

class HistoryEntry(_message.Message):
    __slots__ = ("name", "token", "lease_id", "owner", "principal", "mode", "queued_at", "granted_at", "ended_at", "waited", "waited_for", "cause", "by", "by_principal", "reason", "end_unknown", "handed_over_by", "counted", "slots", "slot_names", "recall", "outcome")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    QUEUED_AT_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    ENDED_AT_FIELD_NUMBER: _ClassVar[int]
    WAITED_FIELD_NUMBER: _ClassVar[int]
    WAITED_FOR_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    BY_PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    END_UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    HANDED_OVER_BY_FIELD_NUMBER: _ClassVar[int]
    COUNTED_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    SLOT_NAMES_FIELD_NUMBER: _ClassVar[int]
    RECALL_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    name: str
    token: int
    lease_id: int
    owner: str
    principal: str
    mode: Mode
    queued_at: _timestamp_pb2.Timestamp
    granted_at: _timestamp_pb2.Timestamp
    ended_at: _timestamp_pb2.Timestamp
    waited: _duration_pb2.Duration
    waited_for: _containers.RepeatedCompositeFieldContainer[HistoryHolder]
    cause: EndCause
    by: str
    by_principal: str
    reason: str
    end_unknown: bool
    handed_over_by: int
    counted: int
    slots: _containers.RepeatedScalarFieldContainer[int]
    slot_names: _containers.RepeatedScalarFieldContainer[str]
    recall: HistoryRecall
    outcome: Outcome
    def __init__(self, name: _Optional[str] = ..., token: _Optional[int] = ..., lease_id: _Optional[int] = ..., owner: _Optional[str] = ..., principal: _Optional[str] = ..., mode: _Optional[_Union[Mode, str]] = ..., queued_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., granted_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., ended_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., waited: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., waited_for: _Optional[_Iterable[_Union[HistoryHolder, _Mapping]]] = ..., cause: _Optional[_Union[EndCause, str]] = ..., by: _Optional[str] = ..., by_principal: _Optional[str] = ..., reason: _Optional[str] = ..., end_unknown: _Optional[bool] = ..., handed_over_by: _Optional[int] = ..., counted: _Optional[int] = ..., slots: _Optional[_Iterable[int]] = ..., slot_names: _Optional[_Iterable[str]] = ..., recall: _Optional[_Union[HistoryRecall, _Mapping]] = ..., outcome: _Optional[_Union[Outcome, _Mapping]] = ...) -> None: ...

class HistoryRecall(_message.Message):
    __slots__ = ("at", "by", "by_principal", "reason")
    AT_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    BY_PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    at: _timestamp_pb2.Timestamp
    by: str
    by_principal: str
    reason: str
    def __init__(self, at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., by: _Optional[str] = ..., by_principal: _Optional[str] = ..., reason: _Optional[str] = ...) -> None: ...

class HistoryHolder(_message.Message):
    __slots__ = ("token", "owner", "principal")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    token: int
    owner: str
    principal: str
    def __init__(self, token: _Optional[int] = ..., owner: _Optional[str] = ..., principal: _Optional[str] = ...) -> None: ...

class HistoryGap(_message.Message):
    __slots__ = ("since", "until", "counted", "clock_step")
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    COUNTED_FIELD_NUMBER: _ClassVar[int]
    CLOCK_STEP_FIELD_NUMBER: _ClassVar[int]
    since: _timestamp_pb2.Timestamp
    until: _timestamp_pb2.Timestamp
    counted: int
    clock_step: bool
    def __init__(self, since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., until: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., counted: _Optional[int] = ..., clock_step: _Optional[bool] = ...) -> None: ...

class ContentionRequest(_message.Message):
    __slots__ = ("prefix", "since", "until", "limit", "consistency", "progress", "continue_token")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    CONTINUE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    since: _timestamp_pb2.Timestamp
    until: _timestamp_pb2.Timestamp
    limit: int
    consistency: Consistency
    progress: bool
    continue_token: str
    def __init__(self, prefix: _Optional[str] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., until: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., limit: _Optional[int] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., progress: _Optional[bool] = ..., continue_token: _Optional[str] = ...) -> None: ...

class ContentionResponse(_message.Message):
    __slots__ = ("rows", "row_count", "total", "since", "until", "history_since", "gaps", "shortened", "node_id", "refusals", "continue_token", "entries_read")
    ROWS_FIELD_NUMBER: _ClassVar[int]
    ROW_COUNT_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    HISTORY_SINCE_FIELD_NUMBER: _ClassVar[int]
    GAPS_FIELD_NUMBER: _ClassVar[int]
    SHORTENED_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    REFUSALS_FIELD_NUMBER: _ClassVar[int]
    CONTINUE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_READ_FIELD_NUMBER: _ClassVar[int]
    rows: _containers.RepeatedCompositeFieldContainer[ContentionRow]
    row_count: int
    total: ContentionRow
    since: _timestamp_pb2.Timestamp
    until: _timestamp_pb2.Timestamp
    history_since: _timestamp_pb2.Timestamp
    gaps: _containers.RepeatedCompositeFieldContainer[HistoryGap]
    shortened: bool
    node_id: str
    refusals: _containers.RepeatedCompositeFieldContainer[Refusals]
    continue_token: str
    entries_read: int
    def __init__(self, rows: _Optional[_Iterable[_Union[ContentionRow, _Mapping]]] = ..., row_count: _Optional[int] = ..., total: _Optional[_Union[ContentionRow, _Mapping]] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., until: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., history_since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., gaps: _Optional[_Iterable[_Union[HistoryGap, _Mapping]]] = ..., shortened: _Optional[bool] = ..., node_id: _Optional[str] = ..., refusals: _Optional[_Iterable[_Union[Refusals, _Mapping]]] = ..., continue_token: _Optional[str] = ..., entries_read: _Optional[int] = ...) -> None: ...

class ContentionRow(_message.Message):
    __slots__ = ("name", "is_prefix", "waited", "waits", "gave_up", "still_waiting", "older_waits", "holds", "counted_holds", "holders", "no_holder", "unknown_holder", "locks", "waited_by_step", "standbys", "workloads", "too_low", "worst", "shared_by")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IS_PREFIX_FIELD_NUMBER: _ClassVar[int]
    WAITED_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    GAVE_UP_FIELD_NUMBER: _ClassVar[int]
    STILL_WAITING_FIELD_NUMBER: _ClassVar[int]
    OLDER_WAITS_FIELD_NUMBER: _ClassVar[int]
    HOLDS_FIELD_NUMBER: _ClassVar[int]
    COUNTED_HOLDS_FIELD_NUMBER: _ClassVar[int]
    HOLDERS_FIELD_NUMBER: _ClassVar[int]
    NO_HOLDER_FIELD_NUMBER: _ClassVar[int]
    UNKNOWN_HOLDER_FIELD_NUMBER: _ClassVar[int]
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    WAITED_BY_STEP_FIELD_NUMBER: _ClassVar[int]
    STANDBYS_FIELD_NUMBER: _ClassVar[int]
    WORKLOADS_FIELD_NUMBER: _ClassVar[int]
    TOO_LOW_FIELD_NUMBER: _ClassVar[int]
    WORST_FIELD_NUMBER: _ClassVar[int]
    SHARED_BY_FIELD_NUMBER: _ClassVar[int]
    name: str
    is_prefix: bool
    waited: _duration_pb2.Duration
    waits: int
    gave_up: int
    still_waiting: int
    older_waits: int
    holds: int
    counted_holds: int
    holders: _containers.RepeatedCompositeFieldContainer[ContentionShare]
    no_holder: _duration_pb2.Duration
    unknown_holder: _duration_pb2.Duration
    locks: _containers.RepeatedCompositeFieldContainer[ContentionShare]
    waited_by_step: _containers.RepeatedCompositeFieldContainer[_duration_pb2.Duration]
    standbys: int
    workloads: _containers.RepeatedCompositeFieldContainer[ContentionShare]
    too_low: bool
    worst: ContentionMoment
    shared_by: int
    def __init__(self, name: _Optional[str] = ..., is_prefix: _Optional[bool] = ..., waited: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., waits: _Optional[int] = ..., gave_up: _Optional[int] = ..., still_waiting: _Optional[int] = ..., older_waits: _Optional[int] = ..., holds: _Optional[int] = ..., counted_holds: _Optional[int] = ..., holders: _Optional[_Iterable[_Union[ContentionShare, _Mapping]]] = ..., no_holder: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., unknown_holder: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., locks: _Optional[_Iterable[_Union[ContentionShare, _Mapping]]] = ..., waited_by_step: _Optional[_Iterable[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]]] = ..., standbys: _Optional[int] = ..., workloads: _Optional[_Iterable[_Union[ContentionShare, _Mapping]]] = ..., too_low: _Optional[bool] = ..., worst: _Optional[_Union[ContentionMoment, _Mapping]] = ..., shared_by: _Optional[int] = ...) -> None: ...

class ContentionMoment(_message.Message):
    __slots__ = ("lock", "since", "until", "token")
    LOCK_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    lock: str
    since: _timestamp_pb2.Timestamp
    until: _timestamp_pb2.Timestamp
    token: int
    def __init__(self, lock: _Optional[str] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., until: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., token: _Optional[int] = ...) -> None: ...

class ContentionShare(_message.Message):
    __slots__ = ("name", "waited")
    NAME_FIELD_NUMBER: _ClassVar[int]
    WAITED_FIELD_NUMBER: _ClassVar[int]
    name: str
    waited: _duration_pb2.Duration
    def __init__(self, name: _Optional[str] = ..., waited: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class GrantRequest(_message.Message):
    __slots__ = ("ttl", "owner", "metadata", "request_id")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    TTL_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ttl: _duration_pb2.Duration
    owner: str
    metadata: _containers.ScalarMap[str, str]
    request_id: int
    def __init__(self, ttl: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., owner: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ..., request_id: _Optional[int] = ...) -> None: ...

class GrantResponse(_message.Message):
    __slots__ = ("lease_id", "ttl")
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    ttl: _duration_pb2.Duration
    def __init__(self, lease_id: _Optional[int] = ..., ttl: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class KeepAliveRequest(_message.Message):
    __slots__ = ("lease_ids", "request_ids", "recalls")
    LEASE_IDS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_IDS_FIELD_NUMBER: _ClassVar[int]
    RECALLS_FIELD_NUMBER: _ClassVar[int]
    lease_ids: _containers.RepeatedScalarFieldContainer[int]
    request_ids: _containers.RepeatedScalarFieldContainer[int]
    recalls: bool
    def __init__(self, lease_ids: _Optional[_Iterable[int]] = ..., request_ids: _Optional[_Iterable[int]] = ..., recalls: _Optional[bool] = ...) -> None: ...

class KeepAliveResponse(_message.Message):
    __slots__ = ("results", "requests", "cluster_id")
    class Result(_message.Message):
        __slots__ = ("lease_id", "ttl", "problem", "lost", "lost_count", "recalls", "unreplaced_token")
        LEASE_ID_FIELD_NUMBER: _ClassVar[int]
        TTL_FIELD_NUMBER: _ClassVar[int]
        PROBLEM_FIELD_NUMBER: _ClassVar[int]
        LOST_FIELD_NUMBER: _ClassVar[int]
        LOST_COUNT_FIELD_NUMBER: _ClassVar[int]
        RECALLS_FIELD_NUMBER: _ClassVar[int]
        UNREPLACED_TOKEN_FIELD_NUMBER: _ClassVar[int]
        lease_id: int
        ttl: _duration_pb2.Duration
        problem: Problem
        lost: _containers.RepeatedCompositeFieldContainer[Loss]
        lost_count: int
        recalls: _containers.RepeatedCompositeFieldContainer[Recall]
        unreplaced_token: int
        def __init__(self, lease_id: _Optional[int] = ..., ttl: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., problem: _Optional[_Union[Problem, _Mapping]] = ..., lost: _Optional[_Iterable[_Union[Loss, _Mapping]]] = ..., lost_count: _Optional[int] = ..., recalls: _Optional[_Iterable[_Union[Recall, _Mapping]]] = ..., unreplaced_token: _Optional[int] = ...) -> None: ...
    class Request(_message.Message):
        __slots__ = ("request_id", "lease_id", "ttl", "waiting", "attached", "problem")
        REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
        LEASE_ID_FIELD_NUMBER: _ClassVar[int]
        TTL_FIELD_NUMBER: _ClassVar[int]
        WAITING_FIELD_NUMBER: _ClassVar[int]
        ATTACHED_FIELD_NUMBER: _ClassVar[int]
        PROBLEM_FIELD_NUMBER: _ClassVar[int]
        request_id: int
        lease_id: int
        ttl: _duration_pb2.Duration
        waiting: bool
        attached: bool
        problem: Problem
        def __init__(self, request_id: _Optional[int] = ..., lease_id: _Optional[int] = ..., ttl: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., waiting: _Optional[bool] = ..., attached: _Optional[bool] = ..., problem: _Optional[_Union[Problem, _Mapping]] = ...) -> None: ...
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    REQUESTS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[KeepAliveResponse.Result]
    requests: _containers.RepeatedCompositeFieldContainer[KeepAliveResponse.Request]
    cluster_id: str
    def __init__(self, results: _Optional[_Iterable[_Union[KeepAliveResponse.Result, _Mapping]]] = ..., requests: _Optional[_Iterable[_Union[KeepAliveResponse.Request, _Mapping]]] = ..., cluster_id: _Optional[str] = ...) -> None: ...

class Loss(_message.Message):
    __slots__ = ("lease_id", "token", "cause", "by", "by_principal", "reason")
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    BY_PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    token: int
    cause: EndCause
    by: str
    by_principal: str
    reason: str
    def __init__(self, lease_id: _Optional[int] = ..., token: _Optional[int] = ..., cause: _Optional[_Union[EndCause, str]] = ..., by: _Optional[str] = ..., by_principal: _Optional[str] = ..., reason: _Optional[str] = ...) -> None: ...

class RevokeRequest(_message.Message):
    __slots__ = ("lease_id", "by", "own", "reason", "postpone", "resume", "highest_token")
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    OWN_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    POSTPONE_FIELD_NUMBER: _ClassVar[int]
    RESUME_FIELD_NUMBER: _ClassVar[int]
    HIGHEST_TOKEN_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    by: str
    own: bool
    reason: str
    postpone: bool
    resume: bool
    highest_token: int
    def __init__(self, lease_id: _Optional[int] = ..., by: _Optional[str] = ..., own: _Optional[bool] = ..., reason: _Optional[str] = ..., postpone: _Optional[bool] = ..., resume: _Optional[bool] = ..., highest_token: _Optional[int] = ...) -> None: ...

class RevokeResponse(_message.Message):
    __slots__ = ("freeing",)
    FREEING_FIELD_NUMBER: _ClassVar[int]
    freeing: bool
    def __init__(self, freeing: _Optional[bool] = ...) -> None: ...

class GetLeaseRequest(_message.Message):
    __slots__ = ("lease_id", "consistency")
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    consistency: Consistency
    def __init__(self, lease_id: _Optional[int] = ..., consistency: _Optional[_Union[Consistency, str]] = ...) -> None: ...

class GetLeaseResponse(_message.Message):
    __slots__ = ("lease",)
    LEASE_FIELD_NUMBER: _ClassVar[int]
    lease: Lease
    def __init__(self, lease: _Optional[_Union[Lease, _Mapping]] = ...) -> None: ...

class ListLeasesRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "consistency", "owner", "principal")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    consistency: Consistency
    owner: str
    principal: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., owner: _Optional[str] = ..., principal: _Optional[str] = ...) -> None: ...

class ListLeasesResponse(_message.Message):
    __slots__ = ("leases", "next_page_token")
    LEASES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    leases: _containers.RepeatedCompositeFieldContainer[Lease]
    next_page_token: str
    def __init__(self, leases: _Optional[_Iterable[_Union[Lease, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class Lease(_message.Message):
    __slots__ = ("lease_id", "ttl", "remaining", "owner", "metadata", "granted_at", "holds", "waiting_for", "own", "hold_count", "waiting_count", "principal", "recalls", "expires_at", "replacing", "lacks_force", "tokens_lacking_force")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    HOLDS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FOR_FIELD_NUMBER: _ClassVar[int]
    OWN_FIELD_NUMBER: _ClassVar[int]
    HOLD_COUNT_FIELD_NUMBER: _ClassVar[int]
    WAITING_COUNT_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    RECALLS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_FIELD_NUMBER: _ClassVar[int]
    REPLACING_FIELD_NUMBER: _ClassVar[int]
    LACKS_FORCE_FIELD_NUMBER: _ClassVar[int]
    TOKENS_LACKING_FORCE_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    ttl: _duration_pb2.Duration
    remaining: _duration_pb2.Duration
    owner: str
    metadata: _containers.ScalarMap[str, str]
    granted_at: _timestamp_pb2.Timestamp
    holds: _containers.RepeatedCompositeFieldContainer[Hold]
    waiting_for: _containers.RepeatedScalarFieldContainer[str]
    own: bool
    hold_count: int
    waiting_count: int
    principal: str
    recalls: _containers.RepeatedCompositeFieldContainer[Recall]
    expires_at: _timestamp_pb2.Timestamp
    replacing: bool
    lacks_force: bool
    tokens_lacking_force: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, lease_id: _Optional[int] = ..., ttl: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., owner: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ..., granted_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., holds: _Optional[_Iterable[_Union[Hold, _Mapping]]] = ..., waiting_for: _Optional[_Iterable[str]] = ..., own: _Optional[bool] = ..., hold_count: _Optional[int] = ..., waiting_count: _Optional[int] = ..., principal: _Optional[str] = ..., recalls: _Optional[_Iterable[_Union[Recall, _Mapping]]] = ..., expires_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., replacing: _Optional[bool] = ..., lacks_force: _Optional[bool] = ..., tokens_lacking_force: _Optional[_Iterable[int]] = ...) -> None: ...

class Problem(_message.Message):
    __slots__ = ("reason", "name", "lease_id", "token", "cause", "by", "ended_at", "current_token", "last_token", "granted_since", "obstacles", "circle", "limit", "asked_limit", "field", "by_principal", "reason_given", "revision")
    REASON_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    ENDED_AT_FIELD_NUMBER: _ClassVar[int]
    CURRENT_TOKEN_FIELD_NUMBER: _ClassVar[int]
    LAST_TOKEN_FIELD_NUMBER: _ClassVar[int]
    GRANTED_SINCE_FIELD_NUMBER: _ClassVar[int]
    OBSTACLES_FIELD_NUMBER: _ClassVar[int]
    CIRCLE_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    ASKED_LIMIT_FIELD_NUMBER: _ClassVar[int]
    FIELD_FIELD_NUMBER: _ClassVar[int]
    BY_PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    REASON_GIVEN_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    reason: str
    name: str
    lease_id: int
    token: int
    cause: EndCause
    by: str
    ended_at: _timestamp_pb2.Timestamp
    current_token: int
    last_token: int
    granted_since: bool
    obstacles: _containers.RepeatedCompositeFieldContainer[Obstacle]
    circle: _containers.RepeatedCompositeFieldContainer[Link]
    limit: int
    asked_limit: int
    field: str
    by_principal: str
    reason_given: str
    revision: int
    def __init__(self, reason: _Optional[str] = ..., name: _Optional[str] = ..., lease_id: _Optional[int] = ..., token: _Optional[int] = ..., cause: _Optional[_Union[EndCause, str]] = ..., by: _Optional[str] = ..., ended_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., current_token: _Optional[int] = ..., last_token: _Optional[int] = ..., granted_since: _Optional[bool] = ..., obstacles: _Optional[_Iterable[_Union[Obstacle, _Mapping]]] = ..., circle: _Optional[_Iterable[_Union[Link, _Mapping]]] = ..., limit: _Optional[int] = ..., asked_limit: _Optional[int] = ..., field: _Optional[str] = ..., by_principal: _Optional[str] = ..., reason_given: _Optional[str] = ..., revision: _Optional[int] = ...) -> None: ...

class Obstacle(_message.Message):
    __slots__ = ("name", "position", "holders", "ahead", "holder_count", "delay_remaining", "limit", "grace", "min_hold_remaining", "closures", "grace_remaining")
    NAME_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    HOLDERS_FIELD_NUMBER: _ClassVar[int]
    AHEAD_FIELD_NUMBER: _ClassVar[int]
    HOLDER_COUNT_FIELD_NUMBER: _ClassVar[int]
    DELAY_REMAINING_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    GRACE_FIELD_NUMBER: _ClassVar[int]
    MIN_HOLD_REMAINING_FIELD_NUMBER: _ClassVar[int]
    CLOSURES_FIELD_NUMBER: _ClassVar[int]
    GRACE_REMAINING_FIELD_NUMBER: _ClassVar[int]
    name: str
    position: int
    holders: _containers.RepeatedCompositeFieldContainer[Holder]
    ahead: _containers.RepeatedCompositeFieldContainer[Waiter]
    holder_count: int
    delay_remaining: _duration_pb2.Duration
    limit: int
    grace: bool
    min_hold_remaining: _duration_pb2.Duration
    closures: _containers.RepeatedCompositeFieldContainer[Closure]
    grace_remaining: _duration_pb2.Duration
    def __init__(self, name: _Optional[str] = ..., position: _Optional[int] = ..., holders: _Optional[_Iterable[_Union[Holder, _Mapping]]] = ..., ahead: _Optional[_Iterable[_Union[Waiter, _Mapping]]] = ..., holder_count: _Optional[int] = ..., delay_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., limit: _Optional[int] = ..., grace: _Optional[bool] = ..., min_hold_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., closures: _Optional[_Iterable[_Union[Closure, _Mapping]]] = ..., grace_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class Link(_message.Message):
    __slots__ = ("actor", "name", "lease_id")
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    actor: str
    name: str
    lease_id: int
    def __init__(self, actor: _Optional[str] = ..., name: _Optional[str] = ..., lease_id: _Optional[int] = ...) -> None: ...

class StatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class StatusResponse(_message.Message):
    __slots__ = ("version", "node_id", "cluster_id", "leader", "term", "revision", "last_token", "leases", "locks", "waiters", "in_memory", "members", "started_at", "restored", "level", "terms", "history", "settings")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    LAST_TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEASES_FIELD_NUMBER: _ClassVar[int]
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    WAITERS_FIELD_NUMBER: _ClassVar[int]
    IN_MEMORY_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    STARTED_AT_FIELD_NUMBER: _ClassVar[int]
    RESTORED_FIELD_NUMBER: _ClassVar[int]
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    TERMS_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    version: str
    node_id: str
    cluster_id: str
    leader: str
    term: int
    revision: int
    last_token: int
    leases: int
    locks: int
    waiters: int
    in_memory: bool
    members: _containers.RepeatedCompositeFieldContainer[Member]
    started_at: _timestamp_pb2.Timestamp
    restored: Restored
    level: int
    terms: _containers.RepeatedCompositeFieldContainer[Term]
    history: HistoryStatus
    settings: SettingsComparison
    def __init__(self, version: _Optional[str] = ..., node_id: _Optional[str] = ..., cluster_id: _Optional[str] = ..., leader: _Optional[str] = ..., term: _Optional[int] = ..., revision: _Optional[int] = ..., last_token: _Optional[int] = ..., leases: _Optional[int] = ..., locks: _Optional[int] = ..., waiters: _Optional[int] = ..., in_memory: _Optional[bool] = ..., members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ..., started_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., restored: _Optional[_Union[Restored, _Mapping]] = ..., level: _Optional[int] = ..., terms: _Optional[_Iterable[_Union[Term, _Mapping]]] = ..., history: _Optional[_Union[HistoryStatus, _Mapping]] = ..., settings: _Optional[_Union[SettingsComparison, _Mapping]] = ...) -> None: ...

class SettingsComparison(_message.Message):
    __slots__ = ("compared", "differences")
    COMPARED_FIELD_NUMBER: _ClassVar[int]
    DIFFERENCES_FIELD_NUMBER: _ClassVar[int]
    compared: _containers.RepeatedScalarFieldContainer[str]
    differences: _containers.RepeatedCompositeFieldContainer[SettingDifference]
    def __init__(self, compared: _Optional[_Iterable[str]] = ..., differences: _Optional[_Iterable[_Union[SettingDifference, _Mapping]]] = ...) -> None: ...

class SettingDifference(_message.Message):
    __slots__ = ("name", "variants")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VARIANTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    variants: _containers.RepeatedCompositeFieldContainer[SettingVariant]
    def __init__(self, name: _Optional[str] = ..., variants: _Optional[_Iterable[_Union[SettingVariant, _Mapping]]] = ...) -> None: ...

class SettingVariant(_message.Message):
    __slots__ = ("members", "value")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedScalarFieldContainer[str]
    value: str
    def __init__(self, members: _Optional[_Iterable[str]] = ..., value: _Optional[str] = ...) -> None: ...

class HistoryStatus(_message.Message):
    __slots__ = ("since", "bytes", "gaps", "recording", "shortened")
    SINCE_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    GAPS_FIELD_NUMBER: _ClassVar[int]
    RECORDING_FIELD_NUMBER: _ClassVar[int]
    SHORTENED_FIELD_NUMBER: _ClassVar[int]
    since: _timestamp_pb2.Timestamp
    bytes: int
    gaps: int
    recording: bool
    shortened: bool
    def __init__(self, since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., bytes: _Optional[int] = ..., gaps: _Optional[int] = ..., recording: _Optional[bool] = ..., shortened: _Optional[bool] = ...) -> None: ...

class Term(_message.Message):
    __slots__ = ("term", "leader", "seen_at")
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    SEEN_AT_FIELD_NUMBER: _ClassVar[int]
    term: int
    leader: str
    seen_at: _timestamp_pb2.Timestamp
    def __init__(self, term: _Optional[int] = ..., leader: _Optional[str] = ..., seen_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class Restored(_message.Message):
    __slots__ = ("at", "cluster_id", "backup_at", "tokens_above", "grace_remaining")
    AT_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    BACKUP_AT_FIELD_NUMBER: _ClassVar[int]
    TOKENS_ABOVE_FIELD_NUMBER: _ClassVar[int]
    GRACE_REMAINING_FIELD_NUMBER: _ClassVar[int]
    at: _timestamp_pb2.Timestamp
    cluster_id: str
    backup_at: _timestamp_pb2.Timestamp
    tokens_above: int
    grace_remaining: _duration_pb2.Duration
    def __init__(self, at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., cluster_id: _Optional[str] = ..., backup_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., tokens_above: _Optional[int] = ..., grace_remaining: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class Member(_message.Message):
    __slots__ = ("id", "client_address", "peer_address", "role", "leader", "healthy", "applied_index", "incarnation", "version", "policy", "sync_time", "trouble")
    ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    HEALTHY_FIELD_NUMBER: _ClassVar[int]
    APPLIED_INDEX_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    SYNC_TIME_FIELD_NUMBER: _ClassVar[int]
    TROUBLE_FIELD_NUMBER: _ClassVar[int]
    id: str
    client_address: str
    peer_address: str
    role: str
    leader: bool
    healthy: bool
    applied_index: int
    incarnation: str
    version: str
    policy: str
    sync_time: _duration_pb2.Duration
    trouble: str
    def __init__(self, id: _Optional[str] = ..., client_address: _Optional[str] = ..., peer_address: _Optional[str] = ..., role: _Optional[str] = ..., leader: _Optional[bool] = ..., healthy: _Optional[bool] = ..., applied_index: _Optional[int] = ..., incarnation: _Optional[str] = ..., version: _Optional[str] = ..., policy: _Optional[str] = ..., sync_time: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., trouble: _Optional[str] = ...) -> None: ...

class HealthRequest(_message.Message):
    __slots__ = ("digest_index",)
    DIGEST_INDEX_FIELD_NUMBER: _ClassVar[int]
    digest_index: int
    def __init__(self, digest_index: _Optional[int] = ...) -> None: ...

class HealthResponse(_message.Message):
    __slots__ = ("node_id", "time", "digest", "digest_index", "digest_begun", "usage", "disk", "certificates", "disk_trouble", "issuers", "caps", "refused_locks", "refused_principals", "mistakes", "tokens", "consumers", "client_certificates", "failed_reloads", "auth_failures")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    DIGEST_INDEX_FIELD_NUMBER: _ClassVar[int]
    DIGEST_BEGUN_FIELD_NUMBER: _ClassVar[int]
    USAGE_FIELD_NUMBER: _ClassVar[int]
    DISK_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    DISK_TROUBLE_FIELD_NUMBER: _ClassVar[int]
    ISSUERS_FIELD_NUMBER: _ClassVar[int]
    CAPS_FIELD_NUMBER: _ClassVar[int]
    REFUSED_LOCKS_FIELD_NUMBER: _ClassVar[int]
    REFUSED_PRINCIPALS_FIELD_NUMBER: _ClassVar[int]
    MISTAKES_FIELD_NUMBER: _ClassVar[int]
    TOKENS_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    CLIENT_CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    FAILED_RELOADS_FIELD_NUMBER: _ClassVar[int]
    AUTH_FAILURES_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    time: _timestamp_pb2.Timestamp
    digest: str
    digest_index: int
    digest_begun: int
    usage: _containers.RepeatedCompositeFieldContainer[Usage]
    disk: Disk
    certificates: _containers.RepeatedCompositeFieldContainer[Certificate]
    disk_trouble: str
    issuers: _containers.RepeatedCompositeFieldContainer[Issuer]
    caps: _containers.RepeatedCompositeFieldContainer[CapReached]
    refused_locks: _containers.RepeatedCompositeFieldContainer[Refusals]
    refused_principals: _containers.RepeatedCompositeFieldContainer[Refusals]
    mistakes: _containers.RepeatedScalarFieldContainer[str]
    tokens: _containers.RepeatedCompositeFieldContainer[TokenExpiry]
    consumers: _containers.RepeatedCompositeFieldContainer[Consumer]
    client_certificates: _containers.RepeatedCompositeFieldContainer[CertificateExpiry]
    failed_reloads: _containers.RepeatedCompositeFieldContainer[FailedReload]
    auth_failures: _containers.RepeatedCompositeFieldContainer[AuthFailures]
    def __init__(self, node_id: _Optional[str] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., digest: _Optional[str] = ..., digest_index: _Optional[int] = ..., digest_begun: _Optional[int] = ..., usage: _Optional[_Iterable[_Union[Usage, _Mapping]]] = ..., disk: _Optional[_Union[Disk, _Mapping]] = ..., certificates: _Optional[_Iterable[_Union[Certificate, _Mapping]]] = ..., disk_trouble: _Optional[str] = ..., issuers: _Optional[_Iterable[_Union[Issuer, _Mapping]]] = ..., caps: _Optional[_Iterable[_Union[CapReached, _Mapping]]] = ..., refused_locks: _Optional[_Iterable[_Union[Refusals, _Mapping]]] = ..., refused_principals: _Optional[_Iterable[_Union[Refusals, _Mapping]]] = ..., mistakes: _Optional[_Iterable[str]] = ..., tokens: _Optional[_Iterable[_Union[TokenExpiry, _Mapping]]] = ..., consumers: _Optional[_Iterable[_Union[Consumer, _Mapping]]] = ..., client_certificates: _Optional[_Iterable[_Union[CertificateExpiry, _Mapping]]] = ..., failed_reloads: _Optional[_Iterable[_Union[FailedReload, _Mapping]]] = ..., auth_failures: _Optional[_Iterable[_Union[AuthFailures, _Mapping]]] = ...) -> None: ...

class AuthFailures(_message.Message):
    __slots__ = ("reason", "count", "since", "last_at", "last_from")
    REASON_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    LAST_AT_FIELD_NUMBER: _ClassVar[int]
    LAST_FROM_FIELD_NUMBER: _ClassVar[int]
    reason: str
    count: int
    since: _timestamp_pb2.Timestamp
    last_at: _timestamp_pb2.Timestamp
    last_from: str
    def __init__(self, reason: _Optional[str] = ..., count: _Optional[int] = ..., since: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., last_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., last_from: _Optional[str] = ...) -> None: ...

class FailedReload(_message.Message):
    __slots__ = ("what", "error", "prevents_start")
    WHAT_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    PREVENTS_START_FIELD_NUMBER: _ClassVar[int]
    what: str
    error: str
    prevents_start: bool
    def __init__(self, what: _Optional[str] = ..., error: _Optional[str] = ..., prevents_start: _Optional[bool] = ...) -> None: ...

class Consumer(_message.Message):
    __slots__ = ("of", "used", "principal", "owner", "owner_is_prefix", "address")
    OF_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    OWNER_IS_PREFIX_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    of: str
    used: int
    principal: str
    owner: str
    owner_is_prefix: bool
    address: str
    def __init__(self, of: _Optional[str] = ..., used: _Optional[int] = ..., principal: _Optional[str] = ..., owner: _Optional[str] = ..., owner_is_prefix: _Optional[bool] = ..., address: _Optional[str] = ...) -> None: ...

class CertificateExpiry(_message.Message):
    __slots__ = ("principal", "expires_at")
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_FIELD_NUMBER: _ClassVar[int]
    principal: str
    expires_at: _timestamp_pb2.Timestamp
    def __init__(self, principal: _Optional[str] = ..., expires_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class TokenExpiry(_message.Message):
    __slots__ = ("name", "expires_at")
    NAME_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_FIELD_NUMBER: _ClassVar[int]
    name: str
    expires_at: _timestamp_pb2.Timestamp
    def __init__(self, name: _Optional[str] = ..., expires_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class CapReached(_message.Message):
    __slots__ = ("principal", "cap", "used", "most", "owners", "refused")
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    CAP_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    MOST_FIELD_NUMBER: _ClassVar[int]
    OWNERS_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    principal: str
    cap: str
    used: int
    most: int
    owners: _containers.RepeatedCompositeFieldContainer[OwnerUsage]
    refused: int
    def __init__(self, principal: _Optional[str] = ..., cap: _Optional[str] = ..., used: _Optional[int] = ..., most: _Optional[int] = ..., owners: _Optional[_Iterable[_Union[OwnerUsage, _Mapping]]] = ..., refused: _Optional[int] = ...) -> None: ...

class OwnerUsage(_message.Message):
    __slots__ = ("owner", "used")
    OWNER_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    owner: str
    used: int
    def __init__(self, owner: _Optional[str] = ..., used: _Optional[int] = ...) -> None: ...

class Issuer(_message.Message):
    __slots__ = ("name", "url", "audience", "keys", "trouble")
    NAME_FIELD_NUMBER: _ClassVar[int]
    URL_FIELD_NUMBER: _ClassVar[int]
    AUDIENCE_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    TROUBLE_FIELD_NUMBER: _ClassVar[int]
    name: str
    url: str
    audience: str
    keys: int
    trouble: str
    def __init__(self, name: _Optional[str] = ..., url: _Optional[str] = ..., audience: _Optional[str] = ..., keys: _Optional[int] = ..., trouble: _Optional[str] = ...) -> None: ...

class Usage(_message.Message):
    __slots__ = ("of", "used", "most")
    OF_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    MOST_FIELD_NUMBER: _ClassVar[int]
    of: str
    used: int
    most: int
    def __init__(self, of: _Optional[str] = ..., used: _Optional[int] = ..., most: _Optional[int] = ...) -> None: ...

class Disk(_message.Message):
    __slots__ = ("free_bytes", "total_bytes", "sync_median", "sync_p99", "syncs")
    FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    TOTAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    SYNC_MEDIAN_FIELD_NUMBER: _ClassVar[int]
    SYNC_P99_FIELD_NUMBER: _ClassVar[int]
    SYNCS_FIELD_NUMBER: _ClassVar[int]
    free_bytes: int
    total_bytes: int
    sync_median: _duration_pb2.Duration
    sync_p99: _duration_pb2.Duration
    syncs: int
    def __init__(self, free_bytes: _Optional[int] = ..., total_bytes: _Optional[int] = ..., sync_median: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., sync_p99: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., syncs: _Optional[int] = ...) -> None: ...

class Certificate(_message.Message):
    __slots__ = ("to", "ends")
    TO_FIELD_NUMBER: _ClassVar[int]
    ENDS_FIELD_NUMBER: _ClassVar[int]
    FROM_FIELD_NUMBER: _ClassVar[int]
    to: str
    ends: _timestamp_pb2.Timestamp
    def __init__(self, to: _Optional[str] = ..., ends: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., **kwargs) -> None: ...

class ExpectationsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ExpectationsResponse(_message.Message):
    __slots__ = ("verdicts",)
    VERDICTS_FIELD_NUMBER: _ClassVar[int]
    verdicts: _containers.RepeatedCompositeFieldContainer[Verdict]
    def __init__(self, verdicts: _Optional[_Iterable[_Union[Verdict, _Mapping]]] = ...) -> None: ...

class Verdict(_message.Message):
    __slots__ = ("kind", "name", "rules", "declared", "met", "cause", "reason", "last_success_at")
    KIND_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    DECLARED_FIELD_NUMBER: _ClassVar[int]
    MET_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    LAST_SUCCESS_AT_FIELD_NUMBER: _ClassVar[int]
    kind: str
    name: str
    rules: str
    declared: bool
    met: bool
    cause: str
    reason: str
    last_success_at: _timestamp_pb2.Timestamp
    def __init__(self, kind: _Optional[str] = ..., name: _Optional[str] = ..., rules: _Optional[str] = ..., declared: _Optional[bool] = ..., met: _Optional[bool] = ..., cause: _Optional[str] = ..., reason: _Optional[str] = ..., last_success_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class WhoAmIRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class WhoAmIResponse(_message.Message):
    __slots__ = ("principal", "allowed", "issuer", "token_expires_at")
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    ALLOWED_FIELD_NUMBER: _ClassVar[int]
    ISSUER_FIELD_NUMBER: _ClassVar[int]
    TOKEN_EXPIRES_AT_FIELD_NUMBER: _ClassVar[int]
    principal: str
    allowed: _containers.RepeatedCompositeFieldContainer[Allowed]
    issuer: str
    token_expires_at: _timestamp_pb2.Timestamp
    def __init__(self, principal: _Optional[str] = ..., allowed: _Optional[_Iterable[_Union[Allowed, _Mapping]]] = ..., issuer: _Optional[str] = ..., token_expires_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class Allowed(_message.Message):
    __slots__ = ("verb", "name", "prefix")
    VERB_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    verb: str
    name: str
    prefix: bool
    def __init__(self, verb: _Optional[str] = ..., name: _Optional[str] = ..., prefix: _Optional[bool] = ...) -> None: ...

class AddMemberRequest(_message.Message):
    __slots__ = ("id", "peer_address", "cluster_id")
    ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    peer_address: str
    cluster_id: str
    def __init__(self, id: _Optional[str] = ..., peer_address: _Optional[str] = ..., cluster_id: _Optional[str] = ...) -> None: ...

class AddMemberResponse(_message.Message):
    __slots__ = ("cluster_id",)
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    def __init__(self, cluster_id: _Optional[str] = ...) -> None: ...

class PromoteMemberRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class PromoteMemberResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RemoveMemberRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class RemoveMemberResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TransferLeadershipRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class TransferLeadershipResponse(_message.Message):
    __slots__ = ("leader",)
    LEADER_FIELD_NUMBER: _ClassVar[int]
    leader: str
    def __init__(self, leader: _Optional[str] = ...) -> None: ...

class BackupRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class BackupResponse(_message.Message):
    __slots__ = ("chunk",)
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    chunk: bytes
    def __init__(self, chunk: _Optional[bytes] = ...) -> None: ...
