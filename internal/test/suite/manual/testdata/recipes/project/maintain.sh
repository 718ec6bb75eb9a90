#!/bin/sh
exec work maintenance
