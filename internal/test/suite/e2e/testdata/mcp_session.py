"""Drives two `distlock mcp` sessions with the official Python SDK. Usage: BINARY ENDPOINT DIRECTORY."""

import asyncio
import sys

from mcp import Client, StdioServerParameters


def connect(session: str, mode: str) -> Client:
    args = ["mcp", "--endpoints", sys.argv[2], "--timeout", "1h", "--ttl", "1h", "--project", "shop", "--session", session]
    return Client(StdioServerParameters(command=sys.argv[1], args=args, cwd=sys.argv[3]), mode=mode)


async def expect(client: Client, tool: str, args: dict[str, object], want: str, error: bool = False) -> None:
    result = await client.call_tool(tool, args)
    assert want in result.content[0].text and result.is_error == error, result


async def main() -> None:
    edit = {"files": ["a.py"], "reason": "fix"}
    async with connect("new", "auto") as new:
        async with connect("old", "legacy") as old:  # the protocol versions with a handshake
            for client in new, old:
                assert [tool.name for tool in (await client.list_tools()).tools] == ["acquire", "release", "status", "who"]
                assert "LOST" in client.instructions
            await expect(old, "acquire", {"files": ["./a.py"], "reason": "refactor"}, 'HELD "file:shop/a.py"')
            await expect(new, "acquire", edit | {"wait_seconds": 0.01}, 'reason "refactor"', error=True)
            await expect(new, "acquire", {"files": ["a.py"]}, "reason", error=True)
            await expect(new, "status", {}, "WAITING")
            await expect(old, "who", {"prefix": "file:shop/"}, "held by this session")
        await expect(new, "acquire", edit | {"wait_seconds": 600}, "HELD")
        await expect(new, "release", {"files": ["a.py"]}, "RELEASED")
    print("passed")


asyncio.run(main())
