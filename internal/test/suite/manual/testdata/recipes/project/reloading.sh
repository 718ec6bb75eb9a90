#!/bin/sh
# The script handles SIGHUP, but the processes of its pipeline do not.
trap 'echo reloaded' HUP
curl -s "$BACKEND_ADDRESS" | cat >>results &
until wait; do :; done
