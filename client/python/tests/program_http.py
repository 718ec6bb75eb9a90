"""Holds a lock and PUTs each input line to a server that uses the Go package httpfence.

internal/test/suite/stores runs it with the lock server's endpoint, the URL and the lock name.
"""

import json
import sys
import urllib.error
import urllib.request

import distlock

_, endpoint, url, name = sys.argv

with distlock.Client(endpoint, unary=True) as client:  # a stream would report the break before the guard is tested
    # With this TTL, the client does not notice the loss of the lock until long after the test.
    lock = client.lock(name, ttl=120).acquire()
    print("holds", flush=True)
    for line in sys.stdin:
        request = urllib.request.Request(url, line.strip().encode(), lock.headers(name), method="PUT")
        try:
            with urllib.request.urlopen(request) as answer:
                print(answer.status, answer.headers["Distlock-Token"] == str(lock.token), flush=True)
        except urllib.error.HTTPError as refused:
            problem = json.load(refused)
            print(refused.code, problem["type"], problem["resource"] == name, problem["token"] == lock.token, problem["stored"] > lock.token, flush=True)
