"""Tests for what the loss of a dependency's lock cancels in the real FastAPI."""

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator
from typing import Any

import pytest
from fastapi import BackgroundTasks, Depends, FastAPI, Response, WebSocket
from fastapi.responses import StreamingResponse
from network import Network
from test_cancellation import LONG, WRAPPERS, lose
from test_endpoints import TTL, A, connect, net as net, virtual

import distlock


class Service:
    """An application whose requests hold a lock in a dependency, and lose it during one step."""

    def __init__(self, net: Any, slow_step: str, wrapper: str = "none", scope: Any = "request") -> None:
        self.net = net
        self.slow_step = slow_step
        self.finished: list[str] = []
        self.status = 0
        self.app = FastAPI()
        self.app.add_exception_handler(distlock.LostError, self.retry_later)

        async def locked() -> AsyncIterator[None]:
            async with WRAPPERS[wrapper](connect(A).lock("a", ttl=TTL)) as self.lock:
                yield

        async def later_dependency() -> AsyncIterator[None]:
            await self.step("dependency")
            yield
            await self.step("cleanup")

        async def body() -> AsyncIterator[str]:
            await self.step("response")
            yield "done"

        dependencies = [Depends(locked, scope=scope), Depends(later_dependency, scope=scope)]

        @self.app.get("/", dependencies=dependencies)
        async def handler(tasks: BackgroundTasks) -> Response:
            await self.step("handler")
            tasks.add_task(self.step, "background task")
            return StreamingResponse(body())

        @self.app.websocket("/", dependencies=dependencies)
        async def talk(socket: WebSocket) -> None:
            await socket.accept()
            await self.step("socket")

    async def retry_later(self, *_: object) -> Response:
        return Response(status_code=503)

    async def step(self, name: str) -> None:
        if name == self.slow_step:
            lose(self.net, self.lock)
            await asyncio.sleep(LONG)
        self.finished.append(name)

    async def serve(self, kind: str = "http") -> None:
        """Sends one request, whose caller never leaves."""
        requests: asyncio.Queue[Any] = asyncio.Queue()
        requests.put_nowait({"type": "http.request" if kind == "http" else "websocket.connect"})

        async def send(message: Any) -> None:
            self.status = self.status or message.get("status", 0)

        await self.app({"type": kind, "method": "GET", "path": "/", "headers": [], "query_string": b""}, requests.get, send)


@pytest.mark.parametrize("has_middleware", (False, True))
@pytest.mark.parametrize("scope", ("request", "function"))
@pytest.mark.parametrize("wrapper", ("none", "several"))
@pytest.mark.parametrize("step", ("dependency", "handler"))
@virtual
async def test_loss_cancels_a_request_before_its_response(net: Network, step: str, wrapper: str, scope: str, has_middleware: bool) -> None:
    service = Service(net, step, wrapper, scope)
    if has_middleware:
        service.app.middleware("http")(lambda request, call_next: call_next(request))
    await service.serve()
    assert step not in service.finished
    assert service.status == 503
    assert net.time() < TTL


@pytest.mark.parametrize("step", ("response", "background task", "cleanup"))
@virtual
async def test_loss_spares_what_follows_the_handler(net: Network, step: str) -> None:
    service = Service(net, step)
    with contextlib.suppress(RuntimeError):  # the LostError at the block's end is too late for a response
        await service.serve()
    assert service.finished == ["dependency", "handler", "response", "background task", "cleanup"]
    assert service.status == 200
    assert service.lock.lost


@virtual
async def test_loss_spares_a_websocket(net: Network) -> None:
    service = Service(net, "socket")
    await service.serve("websocket")
    assert "socket" in service.finished
    assert service.lock.lost


@virtual
async def test_loss_spares_a_handler_that_has_only_entered_a_block(net: Network) -> None:
    service = Service(net, "handler")

    @service.app.get("/")
    async def handler() -> None:
        async with contextlib.AsyncExitStack() as stack:
            service.lock = await stack.enter_async_context(connect(A).lock("a", ttl=TTL))
            await service.step("handler")

    service.app.router.routes.reverse()  # so that this handler matches first
    await service.serve()
    assert service.finished == ["handler"]


def test_def_handler_keeps_its_other_lock_until_its_thread_returns(distlock_server: str) -> None:
    service = Service(None, slow_step="")
    service.app.router.routes.clear()
    began, may_return = threading.Event(), threading.Event()

    async def main() -> None:
        client = distlock.AsyncClient(distlock_server)

        async def locked() -> AsyncIterator[None]:
            async with client.lock("threaded/lost"), client.lock("threaded/healthy"):
                yield

        @service.app.get("/", dependencies=[Depends(locked)])
        def handler() -> None:
            began.set()
            may_return.wait()

        async with client:
            request = asyncio.create_task(service.serve())
            try:
                await asyncio.to_thread(began.wait)
                await client.force_release("threaded/lost")
                while not request.cancelling():
                    await client.get("threaded/lost")
                assert (await client.get("threaded/healthy")).holders
                assert not request.done()
            finally:
                may_return.set()
            await request

    asyncio.run(main())
    assert service.status == 503
