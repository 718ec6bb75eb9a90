#!/bin/sh
work deploy # a child process, which the recipe must stop too
exit 3
