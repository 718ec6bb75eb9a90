"""Clones of a process share its memory, so a request ID must not come from there."""

import os
import sys
from unittest import mock

import pytest

import distlock
from distlock.requestids import random_request_id


def test_each_request_reads_its_id_from_the_kernel(distlock_server: str) -> None:
    source = "getrandom" if hasattr(os, "getrandom") else "urandom"
    with distlock.Client(distlock_server) as client:
        client.lock("warm-up").acquire().release()
        with mock.patch.object(os, source, wraps=os.urandom) as kernel:
            with client.lock("cloned"), client.lease():
                assert kernel.call_args_list == [mock.call(8)] * 2


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has the system call")
def test_request_ids_bypass_the_c_library() -> None:
    with mock.patch("os.urandom", bytes):
        assert random_request_id() != random_request_id()


def test_request_ids_work_without_getrandom() -> None:
    with mock.patch("os.getrandom", side_effect=OSError, create=True):
        assert random_request_id() != random_request_id()
