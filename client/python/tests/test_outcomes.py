"""Checks the client against the table of outcomes that all clients share."""

import json
import pathlib
from typing import Any, Dict

import grpc
import pytest

from distlock import errors
from distlock.proto import details_pb2

ROWS = json.loads((pathlib.Path(__file__).parents[3] / "proto/reason/reasons.json").read_text())["reasons"]


class Rejection(grpc.RpcError):
    """The gRPC error that a server sends for a row of the table."""

    def __init__(self, row: Dict[str, Any]) -> None:
        self._row = row

    def code(self) -> grpc.StatusCode:
        return next(code for code in grpc.StatusCode if code.value[0] == self._row["code"])

    def details(self) -> str:
        return "failed"

    def trailing_metadata(self) -> Any:
        status, info = details_pb2.Status(), details_pb2.ErrorInfo(reason=self._row["reason"])
        status.details.add(type_url="type.googleapis.com/google.rpc.ErrorInfo", value=info.SerializeToString())
        return (("grpc-status-details-bin", status.SerializeToString()),)


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row["reason"])
def test_reason_has_the_outcome_in_the_table(row: Dict[str, Any]) -> None:
    error = errors.from_rpc_error(Rejection(row))
    definite = row["outcome"] == "final" and not row["reconnect"]
    assert errors.is_definite(error) == definite
    if not definite:
        assert errors.may_have_executed(error) == (row["outcome"] == "unknown")
