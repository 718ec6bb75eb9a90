#!/bin/sh
curl -s "$BACKEND_ADDRESS" | cat >>results
