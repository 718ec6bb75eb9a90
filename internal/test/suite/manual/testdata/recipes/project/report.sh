#!/bin/sh
exec work backup
