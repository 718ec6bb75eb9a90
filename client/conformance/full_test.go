//go:build full && unix

package conformance

func init() { fullTier = true }
