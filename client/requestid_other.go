//go:build !linux

package client

func getrandom(*[8]byte) bool { return false }
