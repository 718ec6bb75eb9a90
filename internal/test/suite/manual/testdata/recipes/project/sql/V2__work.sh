#!/bin/sh
exec work migration
