"""An HTTP server that writes each PUT body to Redis. It prints its URL on startup.

internal/test/suite/stores runs it with the Redis address and the resource name.
"""

import http.server
import sys

import redis

import distlock

_, store, resource = sys.argv
host, port = store.split(":")
guard = distlock.RedisGuard(redis.Redis(host, int(port)))


class Handler(http.server.BaseHTTPRequestHandler):
    def do_PUT(self) -> None:
        text = self.rfile.read(int(self.headers["Content-Length"]))
        try:
            request_pass = distlock.RequestPass(self.headers, resource)
            guard.write(request_pass, resource, ("SET", guard.key(resource, "text"), text))
            status, headers, body = 200, request_pass.answer, ""
        except distlock.DistlockError as error:
            status, headers, body = distlock.refusal(error)
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        pass


server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
print(f"http://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
