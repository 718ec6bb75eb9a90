//go:build unix && !linux

package proctree

func adoptOrphans() error { return nil }

func killOrphans() {}
