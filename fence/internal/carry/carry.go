// Package carry holds the code that httpfence and grpcfence share: getting the pass from a
// lock, and encoding and decoding it as the values of three keys.
package carry

import (
	"fmt"
	"net/url"
	"strconv"

	"github.com/distlock/distlock/fence"
)

// Shown returns the lock's pass for the given name. It returns the lock's own error if the
// lock is lost, and an error if the lock has no valid pass for the name.
func Shown(lock fence.Holder, name string) (fence.Pass, error) {
	pass, ok := lock.PassFor(name) // before Err, so that a lock lost in between yields no pass
	if err := lock.Err(); err != nil {
		return fence.Pass{}, err
	}
	if !ok {
		return fence.Pass{}, fmt.Errorf("the lock does not include %q", name)
	}
	_, err := fence.Next(name, 0, pass)
	return pass, err
}

// Texts encodes a resource name, token and floor for transmission. Another resource's pass
// gets both names, its own first, so that the server rejects it whichever of them it expects.
func Texts(resource string, pass fence.Pass) [3][]string {
	names := []string{url.PathEscape(resource)}
	if pass.Resource != "" && pass.Resource != resource {
		names = []string{url.PathEscape(pass.Resource), names[0]}
	}
	return [3][]string{names, {pass.Token.String()}, {pass.Floor.String()}}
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
	if names := values(keys[0]); len(names) == 2 && names[0] != names[1] {
		const advice = "if the first lock guards the second resource, send the result of Pass.For; otherwise use the resource's own lock"
		return "", fence.Pass{}, &InvalidError{keys[0], fmt.Sprintf("names both %.100q and %.100q; %s", names[0], names[1], advice)}
	}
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
	pass = fence.Pass{Token: fence.Token(numbers[0]), Floor: fence.Token(numbers[1]), Resource: resource}
	if _, err := fence.Next(resource, 0, pass); err != nil {
		return "", fence.Pass{}, err
	}
	return resource, pass, nil
}
