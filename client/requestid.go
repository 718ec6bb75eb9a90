package client

import (
	"crypto/rand"
	"encoding/binary"
)

// requestID returns a random request ID from 1 to 2^63-1.
func requestID() uint64 { return max(kernelRandom()>>1, 1) }

// sharedLeaseRequestID returns a random ID from 2^62 to 2^63-1, for a request under a
// lease that other clients may also use.
func sharedLeaseRequestID() uint64 { return 1<<62 + kernelRandom()>>2 }

// kernelRandom returns a number that does not depend on the process's memory. Clones of a process
// share that memory, and would get the same hold if they sent the same request ID. It is a variable for tests.
var kernelRandom = func() uint64 {
	var b [8]byte
	if !getrandom(&b) {
		rand.Read(b[:]) // never fails
	}
	return binary.LittleEndian.Uint64(b[:])
}
