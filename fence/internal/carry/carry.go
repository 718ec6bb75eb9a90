// Package carry holds the code that httpfence and grpcfence share: getting the pass from a
// lock, and encoding and decoding it as three strings.
package carry

import (
	"fmt"
	"net/url"
	"strconv"

	"github.com/distlock/distlock/fence"
)

// Shown returns the lock's pass for the given name. It returns the lock's own error if the
// lock is lost, and an error if the lock does not include the name.
func Shown(lock fence.Holder, name string) (fence.Pass, error) {
	pass, ok := lock.PassFor(name) // before Err, so that a lock lost in between yields no pass
	if err := lock.Err(); err != nil {
		return fence.Pass{}, err
	}
	if !ok {
		return fence.Pass{}, fmt.Errorf("the lock does not include %q", name)
	}
	return pass, nil
}

// Texts encodes a resource name, token and floor for transmission.
func Texts(resource string, pass fence.Pass) [3]string {
	return [3]string{url.PathEscape(resource), pass.Token.String(), pass.Floor.String()}
}

// MissingError reports that one of the three keys is missing.
type MissingError struct{ Key string }

func (e *MissingError) Error() string { return "missing " + e.Key }

// InvalidError reports that one of the three keys has an invalid value. It wraps
// fence.ErrInvalidPass.
type InvalidError struct{ Key, Msg string }

func (e *InvalidError) Error() string { return e.Key + " " + e.Msg }

// Unwrap returns fence.ErrInvalidPass.
func (e *InvalidError) Unwrap() error { return fence.ErrInvalidPass }

// Read decodes the resource name and the pass from the values of three keys. It returns a
// *MissingError, an *InvalidError, or the error from fence.Next for an invalid pass.
func Read(keys [3]string, values func(key string) []string) (resource string, pass fence.Pass, err error) {
	var texts [3]string
	for i, key := range keys {
		switch all := values(key); len(all) {
		case 0:
			return "", fence.Pass{}, &MissingError{key}
		case 1:
			texts[i] = all[0]
		default:
			return "", fence.Pass{}, &InvalidError{key, "appears more than once"}
		}
	}
	resource, err = url.PathUnescape(texts[0])
	if err != nil {
		return "", fence.Pass{}, &InvalidError{keys[0], "is not percent-encoded"}
	}
	var numbers [2]uint64
	for i, text := range texts[1:] {
		if numbers[i], err = strconv.ParseUint(text, 10, 64); err != nil {
			return "", fence.Pass{}, &InvalidError{keys[i+1], "is not a number"}
		}
	}
	pass = fence.Pass{Token: fence.Token(numbers[0]), Floor: fence.Token(numbers[1])}
	if _, err := fence.Next(resource, 0, pass); err != nil {
		return "", fence.Pass{}, err
	}
	return resource, pass, nil
}
