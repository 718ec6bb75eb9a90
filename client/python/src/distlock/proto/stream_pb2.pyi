from distlock.proto import v1_pb2 as _v1_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Answer(_message.Message):
    __slots__ = ["abandon", "acquire", "check_token", "failure", "force_release", "grant", "id", "keep_alive", "recall", "release", "revoke", "set_metadata"]
    ABANDON_FIELD_NUMBER: _ClassVar[int]
    ACQUIRE_FIELD_NUMBER: _ClassVar[int]
    CHECK_TOKEN_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    FORCE_RELEASE_FIELD_NUMBER: _ClassVar[int]
    GRANT_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    KEEP_ALIVE_FIELD_NUMBER: _ClassVar[int]
    RECALL_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    REVOKE_FIELD_NUMBER: _ClassVar[int]
    SET_METADATA_FIELD_NUMBER: _ClassVar[int]
    abandon: _v1_pb2.AbandonResponse
    acquire: _v1_pb2.AcquireResponse
    check_token: _v1_pb2.CheckTokenResponse
    failure: Failure
    force_release: _v1_pb2.ForceReleaseResponse
    grant: _v1_pb2.GrantResponse
    id: int
    keep_alive: _v1_pb2.KeepAliveResponse
    recall: _v1_pb2.RecallResponse
    release: _v1_pb2.ReleaseResponse
    revoke: _v1_pb2.RevokeResponse
    set_metadata: _v1_pb2.SetMetadataResponse
    def __init__(self, id: _Optional[int] = ..., failure: _Optional[_Union[Failure, _Mapping]] = ..., acquire: _Optional[_Union[_v1_pb2.AcquireResponse, _Mapping]] = ..., release: _Optional[_Union[_v1_pb2.ReleaseResponse, _Mapping]] = ..., abandon: _Optional[_Union[_v1_pb2.AbandonResponse, _Mapping]] = ..., check_token: _Optional[_Union[_v1_pb2.CheckTokenResponse, _Mapping]] = ..., force_release: _Optional[_Union[_v1_pb2.ForceReleaseResponse, _Mapping]] = ..., grant: _Optional[_Union[_v1_pb2.GrantResponse, _Mapping]] = ..., keep_alive: _Optional[_Union[_v1_pb2.KeepAliveResponse, _Mapping]] = ..., revoke: _Optional[_Union[_v1_pb2.RevokeResponse, _Mapping]] = ..., set_metadata: _Optional[_Union[_v1_pb2.SetMetadataResponse, _Mapping]] = ..., recall: _Optional[_Union[_v1_pb2.RecallResponse, _Mapping]] = ...) -> None: ...

class CancelRequest(_message.Message):
    __slots__ = ["id"]
    ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    def __init__(self, id: _Optional[int] = ...) -> None: ...

class Failure(_message.Message):
    __slots__ = ["code", "message", "metadata", "problem", "reason"]
    class MetadataEntry(_message.Message):
        __slots__ = ["key", "value"]
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    code: int
    message: str
    metadata: _containers.ScalarMap[str, str]
    problem: _v1_pb2.Problem
    reason: str
    def __init__(self, code: _Optional[int] = ..., message: _Optional[str] = ..., reason: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ..., problem: _Optional[_Union[_v1_pb2.Problem, _Mapping]] = ...) -> None: ...

class MultiplexRequest(_message.Message):
    __slots__ = ["operations"]
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    operations: _containers.RepeatedCompositeFieldContainer[Operation]
    def __init__(self, operations: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ...) -> None: ...

class MultiplexResponse(_message.Message):
    __slots__ = ["answers", "cluster_id", "losses", "recalls"]
    ANSWERS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    LOSSES_FIELD_NUMBER: _ClassVar[int]
    RECALLS_FIELD_NUMBER: _ClassVar[int]
    answers: _containers.RepeatedCompositeFieldContainer[Answer]
    cluster_id: str
    losses: _containers.RepeatedCompositeFieldContainer[_v1_pb2.Loss]
    recalls: _containers.RepeatedCompositeFieldContainer[_v1_pb2.Recall]
    def __init__(self, answers: _Optional[_Iterable[_Union[Answer, _Mapping]]] = ..., losses: _Optional[_Iterable[_Union[_v1_pb2.Loss, _Mapping]]] = ..., cluster_id: _Optional[str] = ..., recalls: _Optional[_Iterable[_Union[_v1_pb2.Recall, _Mapping]]] = ...) -> None: ...

class Operation(_message.Message):
    __slots__ = ["abandon", "acquire", "cancel", "check_token", "force_release", "grant", "id", "keep_alive", "recall", "release", "revoke", "set_metadata"]
    ABANDON_FIELD_NUMBER: _ClassVar[int]
    ACQUIRE_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    CHECK_TOKEN_FIELD_NUMBER: _ClassVar[int]
    FORCE_RELEASE_FIELD_NUMBER: _ClassVar[int]
    GRANT_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    KEEP_ALIVE_FIELD_NUMBER: _ClassVar[int]
    RECALL_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    REVOKE_FIELD_NUMBER: _ClassVar[int]
    SET_METADATA_FIELD_NUMBER: _ClassVar[int]
    abandon: _v1_pb2.AbandonRequest
    acquire: _v1_pb2.AcquireRequest
    cancel: CancelRequest
    check_token: _v1_pb2.CheckTokenRequest
    force_release: _v1_pb2.ForceReleaseRequest
    grant: _v1_pb2.GrantRequest
    id: int
    keep_alive: _v1_pb2.KeepAliveRequest
    recall: _v1_pb2.RecallRequest
    release: _v1_pb2.ReleaseRequest
    revoke: _v1_pb2.RevokeRequest
    set_metadata: _v1_pb2.SetMetadataRequest
    def __init__(self, id: _Optional[int] = ..., acquire: _Optional[_Union[_v1_pb2.AcquireRequest, _Mapping]] = ..., release: _Optional[_Union[_v1_pb2.ReleaseRequest, _Mapping]] = ..., abandon: _Optional[_Union[_v1_pb2.AbandonRequest, _Mapping]] = ..., check_token: _Optional[_Union[_v1_pb2.CheckTokenRequest, _Mapping]] = ..., force_release: _Optional[_Union[_v1_pb2.ForceReleaseRequest, _Mapping]] = ..., grant: _Optional[_Union[_v1_pb2.GrantRequest, _Mapping]] = ..., keep_alive: _Optional[_Union[_v1_pb2.KeepAliveRequest, _Mapping]] = ..., revoke: _Optional[_Union[_v1_pb2.RevokeRequest, _Mapping]] = ..., cancel: _Optional[_Union[CancelRequest, _Mapping]] = ..., set_metadata: _Optional[_Union[_v1_pb2.SetMetadataRequest, _Mapping]] = ..., recall: _Optional[_Union[_v1_pb2.RecallRequest, _Mapping]] = ...) -> None: ...
