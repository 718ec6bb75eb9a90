#!/bin/sh
exec work "$ANDROID_SERIAL"
