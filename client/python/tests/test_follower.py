"""Tests for a client that is redirected to a leader whose address it cannot reach."""

import contextlib
import socket

import grpc
import pytest
from test_levels import Stub

import distlock
from distlock.proto import details_pb2


class Follower(Stub):
    """A member that forwards calls, except during an election. It then names the leader."""

    def __init__(self, leader: str) -> None:
        super().__init__(10)
        self.leader = leader
        self.electing = True
        self.connections = set[str]()

    def answer(self, method: str, request: bytes, context: grpc.ServicerContext) -> bytes:
        self.connections.add(context.peer())
        if method == "Acquire" and self.electing:
            self.electing = False
            status, info = details_pb2.Status(), details_pb2.ErrorInfo(reason="NOT_LEADER", metadata={"leader": self.leader})
            status.details.add(type_url="type.googleapis.com/google.rpc.ErrorInfo", value=info.SerializeToString())
            context.set_trailing_metadata((("grpc-status-details-bin", status.SerializeToString()),))
            context.abort(grpc.StatusCode.UNAVAILABLE, "not the leader")
        return super().answer(method, request, context)


@pytest.mark.parametrize("fault", ("refuses", "hangs"))
def test_client_stays_with_a_follower_until_the_leader_is_reachable(fault: str, port: str) -> None:
    leader = Stub(10)
    follower = Follower(f"127.0.0.1:{port}")
    with follower.serve() as endpoint, distlock.Client(endpoint) as client:
        with socket.create_server(("127.0.0.1", int(port))) if fault == "hangs" else contextlib.nullcontext():
            for _ in range(3):
                follower.electing = True
                client.lock("a").acquire().release()
            assert len(follower.connections) == 1

        with leader.serve(port):
            while not leader.calls["Acquire"]:
                follower.electing = True  # only a redirect makes the client dial the leader
                client.lock("a").acquire().release()
