//go:build !unix

package datadir

func Adopt(string, string) {}
