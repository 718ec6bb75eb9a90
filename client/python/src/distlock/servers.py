"""Connections to the servers: endpoints, credentials, retries and failover."""

import asyncio
import contextlib
import os
import re
import ssl
import stat
import weakref
from typing import Any, Callable, Dict, List, NamedTuple, Optional, Sequence, Set, Tuple

import grpc

from . import validate
from .backoff import Backoff, DialLimit, jitter
from .callbacks import log_warning
from .calls import FOREVER as FOREVER, Call, Cluster as Cluster, FastPath, when_done
from .clock import now
from .errors import (
    CONNECTION_LOST,
    NO_RESPONSE,
    DistlockError,
    ExhaustedError,
    InvalidError,
    LeaseGoneError,
    LevelTooLowError,
    TransientError,
    UnavailableError,
    describe_failures,
    from_rpc_error,
    is_failed_dial,
    may_have_executed,
    unavailable,
)
from .expiry import ExpiryWarning
from .levels import Need, required_level
from .proto import v1_pb2 as pb
from .stream import FIELDS, STREAM_REJECTED, Listener, Stream
from .thread import connect, disconnect, spawn

DEFAULT_ENDPOINT = "localhost:50051"

MAX_ATTEMPT = 5.0  # seconds allowed for one attempt of a call that does not block
MAX_ENDPOINTS = 32  # including discovered leaders
SEEK_PAUSE = 1.0  # seconds after a failed attempt to reach the leader, during which redirects to it are ignored
SPARE_LIFETIME = 5.0  # seconds that a working connection stays open after the client has switched away from it
LEVEL_TIMEOUT = 10.0  # seconds that a call waits for its server's level to rise
SILENCE_WARNING = 3.0  # seconds without any response, after which a wait for a lock logs a warning
MIN_STREAM_PAUSE, MAX_STREAM_PAUSE = 1.0, 30.0  # seconds between streams; the pause grows while their probes fail
MAX_STREAMING_CLIENTS = 16  # per process, because one thread reconnects them all after a failover, and must still renew on time
MAX_STREAM_SILENCE = 1.0  # seconds without a response that is due, after which calls avoid the stream

# The gRPC method and response type for each request type.
_CALLS: Dict[type, Tuple[str, Any]] = {
    pb.AcquireRequest: ("/distlock.v1.LockService/Acquire", pb.AcquireResponse),
    pb.ReleaseRequest: ("/distlock.v1.LockService/Release", pb.ReleaseResponse),
    pb.AbandonRequest: ("/distlock.v1.LockService/Abandon", pb.AbandonResponse),
    pb.GetRequest: ("/distlock.v1.LockService/Get", pb.GetResponse),
    pb.ListRequest: ("/distlock.v1.LockService/List", pb.ListResponse),
    pb.CheckTokenRequest: ("/distlock.v1.LockService/CheckToken", pb.CheckTokenResponse),
    pb.ForceReleaseRequest: ("/distlock.v1.LockService/ForceRelease", pb.ForceReleaseResponse),
    pb.SetMetadataRequest: ("/distlock.v1.LockService/SetMetadata", pb.SetMetadataResponse),
    pb.RecallRequest: ("/distlock.v1.LockService/Recall", pb.RecallResponse),
    pb.WatchRequest: ("/distlock.v1.LockService/Watch", pb.WatchResponse),
    pb.HistoryRequest: ("/distlock.v1.LockService/History", pb.HistoryResponse),
    pb.GrantRequest: ("/distlock.v1.LeaseService/Grant", pb.GrantResponse),
    pb.KeepAliveRequest: ("/distlock.v1.LeaseService/KeepAlive", pb.KeepAliveResponse),
    pb.StatusRequest: ("/distlock.v1.ClusterService/Status", pb.StatusResponse),
    pb.RevokeRequest: ("/distlock.v1.LeaseService/Revoke", pb.RevokeResponse),
}

CLUSTER_KEY = "distlock-cluster"  # header with the ID of the cluster that a call targets, or that responded

OPTIONS = [
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 2000),  # gRPC uses this as the connect timeout
    ("grpc.max_reconnect_backoff_ms", 1000),
    ("grpc.keepalive_time_ms", 10000),
    ("grpc.keepalive_timeout_ms", 5000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.enable_http_proxy", 0),  # an HTTP proxy would see plaintext
    ("grpc.use_local_subchannel_pool", 1),  # each new channel must open a new connection
]


class TLS(NamedTuple):
    """Paths of the PEM files for TLS.

    ca contains the CAs that sign server certificates; None uses the system's CAs. cert and key are
    the client's certificate and key. The key must not be world-readable.

    The files are reloaded for each connection. If they are unusable at that point, the client keeps
    their previous contents.
    """

    ca: Optional[str] = None
    cert: Optional[str] = None
    key: Optional[str] = None

    def credentials(self) -> grpc.ChannelCredentials:
        """Reads the files."""
        if (self.cert is None) != (self.key is None):
            raise InvalidError("cert and key must be given together")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # validate with ssl, because gRPC does not explain invalid files
        for file, load in (self.ca, context.load_verify_locations), (self.cert, lambda cert: context.load_cert_chain(cert, self.key)):
            try:
                if file:
                    read(file)
                    load(file)
            except ssl.SSLError as e:
                raise InvalidError(f"{file} cannot be used: {(e.reason or str(e)).lower().replace('_', ' ')}") from e
        return grpc.ssl_channel_credentials(
            read(self.ca) if self.ca else None,
            read(self.key, secret=True) if self.key else None,
            read(self.cert) if self.cert else None,
        )


_SECRET = re.compile(r"dlk_[\w-]{16,}|eyJ[\w-]{8,}\.eyJ|PRIVATE KEY")
_JWT = re.compile(rb"(\xef\xbb\xbf)?\s*e[wy][\w-]+\.[\w-]+\.[\w-]+\s*")


def read(file: str, secret: bool = False) -> bytes:
    """Reads a file. It must not be world-writable or, if it is secret, accessible to other users.

    A JWT may be world-readable, because Kubernetes mounts those with mode 0644.
    """
    try:
        with open(file, "rb") as f:
            mode = stat.S_IMODE(os.fstat(f.fileno()).st_mode)
            contents = f.read()
            secret = secret and not _JWT.fullmatch(contents)
            if mode & (0o007 if secret else 0o002):
                raise InvalidError(f"any user can {'read' if secret else 'modify'} {file}; run chmod {'600' if secret else '644'} {file}")
            return contents
    except OSError as e:
        if _SECRET.search(str(file)):  # the message and the cause would reveal it
            raise InvalidError("got a token or key instead of a path; put it in a file") from None
        raise InvalidError(f"{file}: {e.strerror}") from e


def is_loopback(endpoint: str) -> bool:
    """Reports whether an endpoint is on this machine."""
    host = endpoint.rpartition(":")[0].strip("[]")
    return host in ("localhost", "::1") or host.startswith("127.")


def is_cluster_specific(request: Any) -> bool:
    """Reports whether a request acts on a lease ID or token, which is valid in only one cluster.

    Random request IDs mean the same in every cluster, and checking a token changes nothing.
    """
    if isinstance(request, (pb.AcquireRequest, pb.AbandonRequest)):
        return request.lease_id != 0
    if isinstance(request, pb.KeepAliveRequest):
        return len(request.lease_ids) > 0
    if isinstance(request, pb.ForceReleaseRequest):
        return request.token != 0
    if isinstance(request, pb.RecallRequest):
        return request.token != 0 or request.to_lease_id != 0
    return not isinstance(request, (pb.GrantRequest, pb.CheckTokenRequest, pb.GetRequest, pb.ListRequest, pb.WatchRequest, pb.HistoryRequest, pb.StatusRequest))


class Servers:
    """The cluster members, or the single server. Only the background thread uses this class."""

    _streaming: "weakref.WeakSet[Servers]" = weakref.WeakSet()  # shared by all clients

    def __init__(self, endpoints: Sequence[str], tls: Optional[TLS], token_file: Optional[str], unary: bool = False) -> None:
        self._endpoints: List[str] = [e for text in endpoints for e in validate.endpoints(text)] or [DEFAULT_ENDPOINT]
        self._tls = tls
        self._token_file = token_file
        self._authorization = ""  # the last token read, as a header value
        self._expiry = ExpiryWarning(str(token_file))
        self._current = 0
        self._channel: Optional[grpc.Channel] = None
        self._methods: Dict[type, Any] = {}  # cached for the current channel
        self._calls: "weakref.WeakSet[Any]" = weakref.WeakSet()  # on the current channel
        self._last_response = -FOREVER  # on the current channel
        self._spares: Dict[str, Tuple[grpc.Channel, asyncio.TimerHandle]] = {}  # by endpoint, with the timers that close them
        self._dial_limits: Dict[str, DialLimit] = {}  # for the endpoints that have refused a connection
        self._idle: Any = None  # a call that waits for the connection and lasts as long as it does
        self._idle_since = 0.0
        self._level: Optional[int] = None  # the connected server's level; None until it is known
        self._level_task: Optional["asyncio.Task[None]"] = None  # the pending request for that level
        self._seeking: Optional[Tuple[str, "asyncio.Task[None]"]] = None  # a leader's address, and the task that tries it
        self._heard = -FOREVER  # when any server last responded
        self._warned = False  # about the silence since then
        self._shut_down = False
        self._tasks: Set["asyncio.Task[Any]"] = set()
        self._probing = False
        self._unary = unary
        self._stream: Optional[Stream] = None  # on the current channel, once it has passed its probe
        self._headers_checked: Optional[Stream] = None  # the stream whose token was current in this iteration of the loop
        self._opening: Optional["asyncio.Task[None]"] = None  # opens the next stream, and then pauses
        self._stream_pause = MIN_STREAM_PAUSE
        self.listener: Optional[Listener] = None
        self.fast_path = FastPath()
        self.cluster = Cluster()  # the cluster that responded last
        self.replaced: Callable[[], None] = lambda: None  # called when a different cluster responds
        self.waiting = 0  # pending calls and watches
        self.unrepeatable = 0  # pending calls that a switch of endpoints would fail
        self.shortest_ttl = FOREVER  # among the leases to renew
        self._credentials = tls.credentials() if tls else None  # as last loaded; invalid files fail here
        if token_file:
            self._token()

    def _token(self) -> str:
        """Reads the token. If the file is missing or half written, as during rotation, returns the
        last one.
        """
        try:
            words = read(str(self._token_file), secret=True).decode("utf-8-sig", "replace").split()
            if len(words) != 1 or not words[0].isascii() or not words[0].isprintable():
                raise InvalidError(f"{self._token_file} must contain exactly one token")
            self._authorization = "Bearer " + words[0]
        except InvalidError:
            if not self._authorization:
                raise
        self._expiry.check(self._authorization)
        return self._authorization

    def metadata(self) -> Optional[Tuple[Tuple[str, str], ...]]:
        """Returns the authorization header, if there is a token."""
        if not self._token_file:
            return None
        if not self._tls and not is_loopback(self._endpoints[self._current]):
            raise InvalidError("cannot send a token to a remote server without TLS; pass tls=distlock.TLS(ca)")
        return (("authorization", self._token()),)

    def headers(self, kind: type) -> Optional[Tuple[Tuple[str, str], ...]]:
        """Returns a call's headers, including the cluster ID, so that other clusters reject the
        call.

        Status requests have no cluster ID, because any server may respond to them.
        """
        headers = self.metadata()
        if self.cluster.id and kind is not pb.StatusRequest:
            return (*(headers or ()), (CLUSTER_KEY, self.cluster.id))
        return headers

    def observe_cluster(self, cluster: Cluster, id: str) -> None:
        """Records that the cluster with this ID responded to a request that was sent to cluster."""
        if not id or cluster is not self.cluster:  # or the request predates a cluster change
            return
        if cluster.id in ("", id):
            cluster.id = id
            return
        self.cluster = Cluster(id)
        self.replaced()

    def method(self, kind: type) -> Any:
        """Returns the gRPC method for a request type, on the current connection.

        Raises TransientError, and moves to the next endpoint, if it is too early to dial again.
        """
        if self._channel is None:
            endpoint = self._endpoints[self._current]
            limit = self._dial_limits.get(endpoint)
            if limit and now() < limit.next_dial:
                self._current = (self._current + 1) % len(self._endpoints)
                raise TransientError(limit.error)
            self._channel = self._connect(endpoint)
            self._start_idle_call()
        elif not self._idle.is_active() and now() > self._idle_since + 1:  # at most once a second, because a server may reject it
            self._start_idle_call()
        if kind not in self._methods:
            path, response = _CALLS[kind]
            make = self._channel.unary_stream if kind is pb.WatchRequest else self._channel.unary_unary
            self._methods[kind] = make(path, request_serializer=kind.SerializeToString, response_deserializer=response.FromString)  # type: ignore[attr-defined]
        return self._methods[kind]

    def track(self, call: Any) -> None:
        """Makes a call on the current connection end when the client switches endpoints."""
        self._calls.add(call)

    def _connect(self, endpoint: str) -> grpc.Channel:
        """Returns the endpoint's spare connection, or opens a new one."""
        if endpoint in self._spares:
            channel, timer = self._spares.pop(endpoint)
            timer.cancel()
            return channel
        if self._tls:
            with contextlib.suppress(InvalidError):  # keep the previous credentials if the files are unusable
                self._credentials = self._tls.credentials()
        return connect(endpoint, OPTIONS, self._credentials)

    def _keep_spare(self, endpoint: str, channel: grpc.Channel) -> None:
        """Keeps a working connection for the next round of attempts. gRPC does not redial it, because it has no calls."""
        self._close_spare(endpoint)
        self._spares[endpoint] = channel, asyncio.get_running_loop().call_later(SPARE_LIFETIME, self._close_spare, endpoint)
        self._dial_limits.pop(endpoint, None)

    def _close_spare(self, endpoint: str) -> None:
        if endpoint in self._spares:
            channel, timer = self._spares.pop(endpoint)
            timer.cancel()
            disconnect(channel)

    def _start_idle_call(self) -> None:
        """Starts a call that lasts as long as the connection.

        gRPC stops its polling thread whenever no call is in flight. Restarting the thread takes as
        long as a call, and without it gRPC does not notice that it has reconnected.
        """
        assert self._channel is not None
        idle: Any = self._channel.unary_stream("/grpc.health.v1.Health/Watch")
        self._idle, self._level, self._level_task = idle(b"", metadata=self.metadata(), wait_for_ready=True), None, None
        self._idle_since = now()
        self.track(self._idle)

    async def _ensure_level(self, need: Need, timeout: float) -> None:
        """Fetches the server's level if a request needs it. Concurrent calls share one Status request."""
        if not need.level or self._level is not None and self._idle.is_active() and (self._level == 0 or self._level >= need.level):
            return
        self.method(pb.StatusRequest)
        if not self._idle.is_active():  # gRPC has reconnected, or is about to
            self._start_idle_call()
        if self._level_task is None or self._level_task.done():
            self._level_task = asyncio.ensure_future(self._fetch_level())
            self._level_task.add_done_callback(lambda task: task.cancelled() or task.exception())  # callers may have left
        task = self._level_task
        await asyncio.wait({task}, timeout=min(timeout, MAX_ATTEMPT))
        if not task.done():
            raise TransientError(NO_RESPONSE)
        task.result()

    async def _fetch_level(self) -> None:
        idle = self._idle
        level = (await self._await_response(self.send(pb.StatusRequest()))).level
        if idle is not self._idle:
            raise TransientError(CONNECTION_LOST)
        self._level = level

    def _check(self, need: Need, learned: bool) -> None:
        """Raises unless the server's level is high enough. learned means that it was just fetched."""
        if not need.level:
            return
        if self._level is None or not learned and not self._idle.is_active():
            raise TransientError("the server has not reported its level yet")
        if self._level < need.level:
            message = f"{need.what} need a server at level {need.level}, but this one is at level {self._level}; upgrade it"
            raise TransientError(message, "LEVEL_TOO_LOW", permanent=self._level == 0)

    @property
    def channel(self) -> Optional[grpc.Channel]:
        """The current channel, which may not be connected yet."""
        return self._channel

    def switch_endpoint(self, channel: Optional[grpc.Channel], leader: str = "", keep: bool = False) -> None:
        """Switches to the leader if it is known, and otherwise to the next endpoint.

        Other calls on the old connection are retried on the new one. keep means that the old
        connection works, and becomes a spare.
        """
        if channel is not self._channel:
            return  # another call has already switched
        if keep and channel is not None:
            for call in list(self._calls):
                call.cancel()
            self._keep_spare(self._endpoints[self._current], channel)
            self._channel = None
        if leader and leader not in self._endpoints and len(self._endpoints) < MAX_ENDPOINTS:
            self._endpoints.append(leader)
        if leader in self._endpoints:
            self._current = self._endpoints.index(leader)
        else:
            self._current = (self._current + 1) % len(self._endpoints)
        self.close()

    def _follow(self, leader: str, verify: bool = False) -> None:
        """Switches to the leader if it is reachable. Otherwise, other members forward calls.

        verify is for a follower that works: from here, the leader's address may belong to another cluster.
        """
        if self._seeking and self._seeking[0] == leader and not self._seeking[1].done():
            return
        if self._seeking:
            self._seeking[1].cancel()
        if not self._shut_down:
            self._seeking = leader, asyncio.ensure_future(self._seek(leader, verify))

    async def _seek(self, leader: str, verify: bool) -> None:
        """Tries the leader once. It may be dead, so only another redirect causes another dial."""
        if leader == self._endpoints[self._current]:
            return
        if not await self._is_reachable(leader, verify):
            await asyncio.sleep(jitter(SEEK_PAUSE))
            return
        while verify and self.unrepeatable:
            await asyncio.sleep(0.01)
        if leader != self._endpoints[self._current]:
            self.switch_endpoint(self._channel, leader, keep=self._responded_recently())
            if verify and self.listener:
                self.listener.refresh_latest()  # the first renewal opens the stream

    async def _is_reachable(self, endpoint: str, verify: bool) -> bool:
        """Reports whether an endpoint responds, and if so keeps the connection as a spare."""
        channel, reachable = self._connect(endpoint), False
        try:
            check: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
            call = check.future(b"", timeout=MAX_ATTEMPT)
            await wait_done(call)
            responds = call.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
            reachable = responds and (not verify or await self._is_same_cluster(endpoint, channel))
            return reachable
        finally:
            if reachable:
                self._keep_spare(endpoint, channel)
            else:
                disconnect(channel)

    async def _is_same_cluster(self, endpoint: str, channel: grpc.Channel) -> bool:
        """Reports whether an endpoint serves this client as a member of its cluster. An empty renewal needs no permission."""
        if self._token_file and not self._tls and not is_loopback(endpoint):
            return False
        keep_alive: Any = channel.unary_unary(_CALLS[pb.KeepAliveRequest][0])
        call = keep_alive.future(b"", timeout=MAX_ATTEMPT, metadata=self.headers(pb.KeepAliveRequest))
        await wait_done(call)
        return call.code() is grpc.StatusCode.OK and pb.KeepAliveResponse.FromString(call.result()).cluster_id == self.cluster.id != ""

    def _record_response(self, channel: Optional[grpc.Channel]) -> None:
        self._heard, self._warned = now(), False
        if channel is self._channel:
            self._last_response = now()

    def _warn_if_silent(self, began: float, reasons: Dict[str, DistlockError]) -> None:
        """Logs why a wait for a lock, which may have no timeout, reaches no server."""
        if not self._warned and now() - max(began, self._heard) >= SILENCE_WARNING:
            self._warned = True
            log_warning("distlock: waiting for a server: %s", describe_failures(reasons))

    def _responded_recently(self) -> bool:
        return now() - self._last_response < MAX_ATTEMPT / 2

    def failed(self, channel: Optional[grpc.Channel], error: DistlockError) -> None:
        """Switches to the next endpoint, if there is one, after a server failed a request."""
        level_may_rise = error.reason == "LEVEL_TOO_LOW" and not (isinstance(error, TransientError) and error.permanent)
        stays = level_may_rise or error.reason in ("OTHER_CLUSTER", STREAM_REJECTED)
        if stays or channel is None or channel is not self._channel:
            return
        if is_failed_dial(error):
            self._dial_limits.setdefault(self._endpoints[self._current], DialLimit()).refused(str(error))
        if len(self._endpoints) > 1:
            slow = str(error) == NO_RESPONSE and self._responded_recently()
            self.switch_endpoint(channel, keep=slow or error.reason != "")
        elif is_failed_dial(error) and not self.waiting and not self.fast_path.is_busy:
            self.close()  # gRPC would keep dialing; but pending calls must see this error, which proves that they were not sent

    def close(self) -> None:
        """Closes the connection and cancels all calls on it."""
        channel, self._channel = self._channel, None
        self._methods, self._last_response = {}, -FOREVER
        self._calls.clear()
        if self._opening:
            self._opening.cancel()
        self._stream, self._opening, self._stream_pause = None, None, MIN_STREAM_PAUSE
        if channel is not None:
            disconnect(channel)

    def shut_down(self) -> None:
        """Closes all connections, and stops looking for the leader."""
        self._shut_down = True
        self._streaming.discard(self)
        if self._seeking:
            self._seeking[1].cancel()
        for task in self._tasks:
            task.cancel()
        for endpoint in list(self._spares):
            self._close_spare(endpoint)
        self.close()

    def send(self, request: Any, timeout: float = MAX_ATTEMPT, cluster: Optional[Cluster] = None, learned: bool = False) -> Call:
        """Starts one attempt of a call. It raises only DistlockError, which background tasks rely
        on.

        cluster is the cluster that issued the request's lease IDs and tokens, which are never sent
        to another one. Set learned after calling _ensure_level.
        """
        if cluster and cluster is not self.cluster and is_cluster_specific(request):
            raise LeaseGoneError("a different cluster responded; retry if this lease or lock belongs to the new cluster", "OTHER_CLUSTER")
        self._check(required_level(request), learned)
        try:
            call = Call(type(request), self._channel, self.cluster, timeout)
            stream = self._usable_stream(call.sent) if call.kind in FIELDS else None
            if not stream or not stream.send(call, request):
                self._send_unary(call, request)
            return call
        except DistlockError:
            raise
        except Exception as e:  # for example, gRPC could not start a thread
            raise TransientError(str(e)) from e

    def _send_unary(self, call: Call, request: Any) -> None:
        future = self.method(call.kind).future(request, timeout=call.timeout if call.timeout < FOREVER else None, metadata=self.headers(call.kind))
        call.channel, call.abort = self._channel, lambda _: future.cancel()  # method may have opened the channel
        self.track(future)
        when_done(future, lambda: self._finish_unary(call, future))

    def _finish_unary(self, call: Call, future: Any) -> None:
        if future.cancelled() or future.code() is not grpc.StatusCode.OK:
            call.finish(None, TransientError(CONNECTION_LOST) if future.cancelled() else from_rpc_error(future))
            return
        response, cluster = future.result(), call.cluster
        self._record_response(call.channel)
        if not cluster.id and not cluster.has_no_id and call.kind is not pb.StatusRequest:
            id = dict(future.initial_metadata()).get(CLUSTER_KEY, "")
            cluster.has_no_id = not id
            self.observe_cluster(cluster, id)
        call.finish(response)
        if call.channel is self._channel:
            self._move_to_stream(leases_in(response))

    def _usable_stream(self, at: float) -> Optional[Stream]:
        """Returns the stream, unless it has ended, is stuck, or was opened with another token or for another cluster."""
        stream = self._stream
        if not stream or not stream.is_open:
            return None
        has_old_token = stream is not self._headers_checked and stream.headers != self.headers(pb.AcquireRequest)
        is_stuck = at - stream.silent_since > min(MAX_STREAM_SILENCE, self.shortest_ttl / 8)  # a unary call may take another route
        if has_old_token or is_stuck or stream.cluster is not self.cluster:
            stream.retire()
            return None
        if self._token_file and not self._headers_checked:  # one read of the file serves a whole batch
            self._headers_checked = stream
            asyncio.get_running_loop().call_soon(setattr, self, "_headers_checked", None)
        return stream

    def _move_to_stream(self, lease_ids: List[int]) -> None:
        """Gets the events of leases pushed, after a unary call has granted or renewed them."""
        if self._unary or not lease_ids or not self.listener:
            return
        if self._stream and self._stream.is_open:
            for lease_id in lease_ids:
                self.listener.refresh(lease_id)
        elif (not self._opening or self._opening.done()) and self._may_stream():
            self._opening = spawn(self._tasks, self._open_stream(self.listener))

    def _may_stream(self) -> bool:
        """Reports whether this client is among those that use a stream, and adds it if there is room."""
        if len(self._streaming) < MAX_STREAMING_CLIENTS and not self._shut_down:
            self._streaming.add(self)
        return self in self._streaming

    async def _open_stream(self, listener: Listener) -> None:
        """Opens a stream, and starts to use it if it passes its probe. See stream.py."""
        assert self._channel is not None
        probe = Call(pb.KeepAliveRequest, self._channel, self.cluster, MAX_ATTEMPT)
        try:
            stream = Stream(self._channel, self.cluster, self.headers(probe.kind), self._on_message)
        except Exception:  # for example, a thread could not start
            return
        self.track(stream)
        stream.send(probe, pb.KeepAliveRequest())
        await probe.wait()
        if not probe.error:
            self.observe_cluster(stream.cluster, stream.cluster_id)
            self._stream, self._stream_pause = stream, MIN_STREAM_PAUSE
            listener.refresh_latest()
        else:
            stream.cancel()
        if isinstance(probe.error, TransientError) and probe.error.leader:
            self._follow(probe.error.leader, verify=True)
        await asyncio.sleep(jitter(self._stream_pause))
        self._stream_pause = min(2 * self._stream_pause, MAX_STREAM_PAUSE)

    def _on_message(self, stream: Stream, message: Any) -> None:
        self._record_response(stream.channel)
        if stream.cluster is self.cluster and self.listener:
            for loss in message.losses:
                self.listener.apply_loss(loss)
            for recall in message.recalls:
                self.listener.fetch_news(recall.lease_id)

    async def call_once(self, request: Any, timeout: float = MAX_ATTEMPT, cluster: Optional[Cluster] = None) -> Any:
        """Makes one attempt of a call. After a TransientError, a retry may succeed at the next
        endpoint.
        """
        await self._ensure_level(required_level(request), timeout)
        sent = self.send(request, timeout, cluster, learned=True)
        try:
            return await self._await_response(sent)
        except TransientError as e:
            if timeout >= MAX_ATTEMPT or str(e) != NO_RESPONSE:  # the liveness probe distinguishes a dead server from a slow one
                self.failed(sent.channel, e)
            raise

    async def _await_response(self, sent: Call) -> Any:
        self.waiting += 1
        try:
            await sent.wait()
        finally:
            self.waiting -= 1
        error = sent.error
        if not error:
            return sent.response
        if error.reason:
            self._record_response(sent.channel)
        if isinstance(error, TransientError):
            self.observe_cluster(sent.cluster, error.cluster)
            if error.leader:
                self._follow(error.leader)
            # A connection keeps the credentials that it was opened with. A new one reloads them.
            if error.permanent or error.reason == "CERTIFICATE_EXPIRED":
                self.switch_endpoint(sent.channel)
        raise error from None

    async def call(
        self,
        make: Callable[[], Any],
        deadline: float,
        attempt_timeout: float = MAX_ATTEMPT,
        sent: Optional[Call] = None,
        once: bool = False,
        known: bool = False,
        cluster: Optional[Cluster] = None,
        backoff: Optional[Backoff] = None,
    ) -> Any:
        """Retries a call until the server responds, allowing attempt_timeout seconds per attempt.

        make returns the request for the next attempt, and sent is the first attempt if it is
        already in flight. once disables retries when a server may have executed the request. known
        means that a server may know the request from an earlier call. cluster is the cluster that
        issued the request's lease IDs and tokens; it defaults to the current one. backoff
        continues the pauses of an earlier call.

        Raises UnavailableError at the deadline, or when every endpoint has failed permanently. A
        definite error from the server is raised as it is.
        """
        backoff = backoff or Backoff()
        reasons: Dict[str, DistlockError] = {}  # why each endpoint failed
        too_low_since = 0.0  # when the level was first reported as too low
        cluster, began = cluster or self.cluster, now()
        while True:
            channel, endpoint = sent.channel if sent else self._channel, self._endpoints[self._current]
            started = now()
            try:
                if not sent:
                    request = make()
                    await self._ensure_level(required_level(request), max(deadline - now(), 0.001))
                    channel = self._channel
                    sent = self.send(request, min(attempt_timeout, max(deadline - now(), 0.001)), cluster, learned=True)
                    channel = sent.channel  # send may have opened it
                return await self._await_response(sent)
            except (TransientError, ExhaustedError) as e:
                busy = isinstance(e, ExhaustedError)
                # An overloaded server has not checked whether it knows the request. If the error names a field, the
                # server has checked, and the request exceeds a limit.
                if busy and not (known and e.reason == "RESOURCE_EXHAUSTED" and not e.problem.field):
                    raise
                if once and may_have_executed(e):
                    raise UnavailableError(
                        f"the outcome is unknown, and a retry could affect the next holder; inspect the lock, then retry with its token ({e})",
                        "OUTCOME_UNKNOWN",
                    ) from None
                # A deposed leader returns an error to its waiters, but they keep their queue positions.
                known = known or may_have_executed(e) or attempt_timeout == FOREVER and e.reason != ""
                sent = None
                reasons[endpoint] = e
                permanent = len(reasons) >= len(self._endpoints) and all(getattr(reason, "permanent", False) for reason in reasons.values())
                if e.reason == "LEVEL_TOO_LOW":  # an older member may hold the level down for a long time
                    too_low_since = too_low_since or now()
                    if permanent or now() >= min(deadline, too_low_since + LEVEL_TIMEOUT):
                        raise LevelTooLowError(str(e), e.reason) from None
                if permanent or now() >= deadline:
                    raise unavailable(reasons, permanent, not known) from None
                if attempt_timeout == FOREVER:
                    self._warn_if_silent(began, reasons)
                if not busy:
                    self.failed(channel, e)
                stayed = self._endpoints[self._current] == endpoint
            pause = backoff.next_pause(1 if stayed else len(self._endpoints), now() - started if attempt_timeout == FOREVER else 0)
            await asyncio.sleep(min(pause, max(deadline - now(), 0)))

    def start_probe(self, ttl: float = FOREVER) -> None:
        """Starts the liveness probe. Call it before there is a lock to lose or an event to miss."""
        if not self._probing and not self._shut_down:
            self._probing = True
            spawn(self._tasks, self._probe())
        self.shortest_ttl = min(self.shortest_ttl, ttl)

    async def _probe(self) -> None:
        """Probes the server until the client is closed, and switches endpoints if it stops
        responding.

        This detects a server that has hung without closing its connections, and a network that
        drops packets. Lock waits and watches have no timeout that would reveal either.
        """
        min_timeout, timeouts = 0.0, 0  # the minimum timeout adapts, so that a slow server is not considered dead
        while True:
            timeout = max(min(1.0, self.shortest_ttl / 8), 0.25, min_timeout)
            await asyncio.sleep(min(0.5, timeout / 2))
            channel = self._channel
            if channel is None or not self.waiting:
                continue
            started = now()
            try:
                alive = await self._is_alive(channel, timeout)
            except Exception:  # such as a briefly missing token file
                continue
            if alive or self._last_response > started:  # any response shows that the server is only slow
                min_timeout, timeouts = min(2 * (now() - started), 10), 0
                continue
            self.switch_endpoint(channel)
            timeouts += 1
            if timeouts % len(self._endpoints) == 0:  # every endpoint timed out, so the network may be slow
                min_timeout = min(2 * timeout, 10)

    async def _is_alive(self, channel: grpc.Channel, timeout: float) -> bool:
        check: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
        call = check.future(b"", timeout=timeout, metadata=self.metadata())
        await wait_done(call)
        if call.code() is grpc.StatusCode.OK:
            self._record_response(channel)
        return call.code() is not grpc.StatusCode.DEADLINE_EXCEEDED  # other calls see an immediate error themselves


def leases_in(response: Any) -> List[int]:
    """Returns the IDs of the leases that a response has granted or renewed, or has granted a hold under."""
    if isinstance(response, pb.AcquireResponse):
        return [response.hold.lease_id]
    if isinstance(response, pb.KeepAliveResponse):
        return [result.lease_id for result in response.results]
    return [response.lease_id] if isinstance(response, pb.GrantResponse) else []


async def wait_done(future: Any) -> None:
    """Waits until a gRPC future is done."""
    done = asyncio.Event()
    when_done(future, done.set)
    await done.wait()
