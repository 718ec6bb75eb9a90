"""Tests the server that distlock.testing starts for an application's tests."""

import pathlib

import pytest

import distlock
from distlock.testing import serve


def test_unusable_binary_gets_advice(monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path) -> None:
    for binary, kind in ((tmp_path / "missing", FileNotFoundError), (tmp_path, PermissionError)):
        monkeypatch.setenv("DISTLOCK_BINARY", str(binary))
        with pytest.raises(kind, match="DISTLOCK_BINARY.*install.md#build-the-binary-with-docker"), serve():
            pass


def test_server_ignores_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DISTLOCK_LOG_FORMAT", "json")
    monkeypatch.setenv("DISTLOCK_TLS_CERT", "missing.crt")
    with serve() as endpoint, distlock.Client(endpoint) as client:
        assert not client.get("a").holders


def test_server_starts_with_any_log_flags() -> None:
    with serve("--log-format=json", "--log-level=error") as endpoint, distlock.Client(endpoint) as client:
        assert not client.get("a").holders


def test_failed_start_shows_the_log() -> None:
    with pytest.raises(RuntimeError, match="failed to start: .*no-such-flag"), serve("--no-such-flag"):
        pass
