import os
import urllib.request
from collections.abc import Callable


def app(_environ: object, start_response: Callable[..., object]) -> list[bytes]:
    body = urllib.request.urlopen("http://" + os.environ["BACKEND_ADDRESS"]).read()
    start_response("200 OK", [])
    return [body]
