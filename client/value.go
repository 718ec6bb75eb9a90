package client

import (
	"cmp"
	"context"
	"errors"
	"maps"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// valueKey is the key of the metadata that has a lock's value.
const valueKey = "value"

// with returns a copy of metadata with one more entry.
func with(metadata map[string]string, key, value string) map[string]string {
	m := maps.Clone(metadata)
	if m == nil {
		m = make(map[string]string, 1)
	}
	m[key] = value
	return m
}

// Value returns the value that the holder has put beside the lock; "" for none.
func (h Holder) Value() string { return h.Metadata[valueKey] }

// SetValue replaces the value that everybody sees who reads the lock: where a leader
// is reached, or how far a work is. It is one entry of the metadata. Errors: as of
// SetMetadata.
func (l *Lock) SetValue(ctx context.Context, value string) error {
	return l.change(ctx, func(m map[string]string) map[string]string { return with(m, valueKey, value) })
}

// SetMetadata replaces the metadata of the lock, at most 4 KiB. Calls follow one
// another in the order in which they began. Errors: as of Err, ErrNotHeld, ErrInvalid,
// ErrUnavailable, ctx's.
func (l *Lock) SetMetadata(ctx context.Context, metadata map[string]string) error {
	metadata = maps.Clone(metadata)
	return l.change(ctx, func(old map[string]string) map[string]string { return withReplaced(metadata, old[replacedKey]) })
}

// change replaces the metadata by what become makes of it. It waits for earlier calls:
// the repeat of one whose answer was lost would undo this one.
func (l *Lock) change(ctx context.Context, become func(map[string]string) map[string]string) error {
	c, handle := l.client, l
	l = l.hold()
	c.renewal.mu.Lock()
	if l.changing == nil {
		l.changing = make(chan struct{}, 1)
	}
	changing := l.changing
	c.renewal.mu.Unlock()
	select {
	case changing <- struct{}{}:
		defer func() { <-changing }()
	case <-handle.Done():
		return handle.Err()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	c.renewal.mu.Lock()
	metadata, revision := become(l.metadata), l.revision
	c.renewal.mu.Unlock()
	for {
		if err := handle.Err(); err != nil {
			return err
		}
		answer, err := c.conns.doIn(ctx, l.session.cluster, &pb.Operation{Call: &pb.Operation_SetMetadata{SetMetadata: &pb.SetMetadataRequest{
			LeaseId: l.leaseID, Name: l.names[0], Token: uint64(l.token), Metadata: metadata, Replaces: revision,
		}}})
		if errors.Is(err, errOtherCluster) {
			return cmp.Or(handle.Err(), err)
		}
		e := withReason(err, "REVISION_DISAGREES")
		switch {
		case err == nil:
			c.renewal.mu.Lock()
			l.metadata, l.revision = metadata, answer.GetSetMetadata().GetRevision()
			c.renewal.mu.Unlock()
			return nil
		case e == nil, e.Revision == revision:
			return err
		}
		revision = e.Revision // an abandoned call came first
		c.renewal.mu.Lock()
		l.revision = revision
		c.renewal.mu.Unlock()
	}
}
