"""Tests for how the stream divides operations into batches. They need no server."""

import asyncio
from typing import Any, cast

import pytest

from distlock import stream
from distlock.calls import FOREVER, Call
from distlock.connection import Rpc
from distlock.proto import stream_pb2, v1_pb2 as pb


class FakeConnection:
    """Records the operation IDs of each batch that a stream sends."""

    def __init__(self) -> None:
        self.batches: list[list[int]] = []

    def start(self, rpc: Rpc) -> None:
        pass

    def send(self, rpc: Rpc, request: bytes) -> None:
        message = stream_pb2.MultiplexRequest.FromString(request)
        self.batches.append([operation.id for operation in message.operations])


async def run_round(under_test: stream.Stream, callers: int) -> list[int]:
    """Sends an operation for each caller at once, answers them all, and returns the sizes of their batches."""
    connection = cast(FakeConnection, under_test.connection)
    connection.batches.clear()
    calls = [Call(pb.ReleaseRequest, None, under_test.cluster, FOREVER) for _ in range(callers)]
    for call in calls:
        under_test.send(call, pb.ReleaseRequest())
    await asyncio.sleep(0)

    sent = [id for batch in connection.batches for id in batch]
    assert sent == [call.id for call in calls]
    answers = [stream_pb2.Answer(id=id, release=pb.ReleaseResponse()) for id in sent]
    under_test._receive(stream_pb2.MultiplexResponse(answers=answers).SerializeToString())
    return [len(batch) for batch in connection.batches]


def last_batch_sizes(rounds: list[int]) -> list[int]:
    """Runs a round for each number of callers on one stream, and returns the batch sizes of the last."""

    async def run() -> list[int]:
        connection: Any = FakeConnection()
        cluster: Any = None
        under_test = stream.Stream(connection, cluster, (), on_message=lambda *_: None, on_dropped=lambda _: None)
        sizes = [await run_round(under_test, callers) for callers in rounds]
        return sizes[-1]

    return asyncio.run(run())


@pytest.mark.parametrize("callers", [64, 128, 512])
def test_returning_callers_are_sent_in_two_halves(callers: int) -> None:
    sizes = last_batch_sizes([callers, callers])
    # The count of recent callers decays during the round, so a few operations may be left for a third batch.
    assert sizes[:2] == pytest.approx([callers / 2, callers / 2], rel=0.15)


@pytest.mark.parametrize("callers", [1, 4, stream.MIN_HALF])
def test_few_callers_share_one_batch(callers: int) -> None:
    assert last_batch_sizes([callers, callers]) == [callers]


def test_batch_does_not_wait_for_callers_that_have_left() -> None:
    assert last_batch_sizes([512, 3]) == [3]


def test_halves_shrink_after_a_burst() -> None:
    assert last_batch_sizes([512] + [64] * 100) == [32, 32]


def test_half_does_not_exceed_the_batch_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stream, "MAX_BATCH", 100)
    assert last_batch_sizes([400, 400]) == [100, 100, 100, 100]
