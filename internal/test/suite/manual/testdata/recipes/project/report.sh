#!/bin/sh
exec work report
