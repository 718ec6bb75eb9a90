#!/bin/sh
trap 'echo worker stopped >>log; exit' TERM
echo worker started >>log
while :; do sleep 0.3; done
