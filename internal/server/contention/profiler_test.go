package contention

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"time"
)

// slowRequest records more entries than one batch holds, and returns a request that reads them slowly.
func (r *rig) slowRequest() (_ Request, ends []func()) {
	for _, name := range numbered("orders/%d", 1500) {
		for _, owner := range []string{"holder", "first", "second"} {
			ends = append(ends, r.acquire(owner, name))
		}
	}
	time.Sleep(2 * time.Second)
	request := everything()
	request.Until, request.Progress = now(), true
	request.NextReadable = func(from string) (string, bool) {
		if from == "orders/0" {
			time.Sleep(progressInterval + time.Millisecond)
		}
		return from, true
	}
	return request, ends
}

func (r *rig) mustPause(request Request) Result {
	r.Helper()
	result, err := r.Profile(r.Context(), request)
	if err != nil || result.Profile != nil || result.Token == "" {
		r.Fatalf("result = %+v, %v, want only progress", result, err)
	}
	return result
}

func TestPausedProfileContinues(t *testing.T) {
	withRig(t, func(r *rig) {
		request, ends := r.slowRequest()
		want := r.profile(everything())
		first := r.mustPause(request)
		for _, end := range ends { // the entries move to a segment
			end()
		}
		time.Sleep(2 * time.Second)
		request.Token = first.Token
		stranger := request
		stranger.Scope = "other rights"
		if got := r.mustPause(stranger); got.Token == first.Token {
			r.Errorf("a caller with other rights got the token %s too", got.Token)
		}
		if got := r.profile(request); !reflect.DeepEqual(got, want) || got.Total.Waits != 3000 {
			r.Errorf("continued profile = %+v, want %+v with 3000 waits", got, want)
		}
		r.mustPause(request) // a repeated call starts again
	})
}

func TestAbandonedProfilesStopAndMakeRoom(t *testing.T) {
	withRig(t, func(r *rig) {
		request, _ := r.slowRequest()
		ctx, cancel := context.WithTimeout(r.Context(), time.Millisecond)
		defer cancel()
		if _, err := r.Profile(ctx, request); !errors.Is(err, context.DeadlineExceeded) {
			r.Fatalf("error = %v, want the caller's deadline", err)
		}
		for i := range maxComputations + 1 {
			if got := r.mustPause(request); (got.Examined > 0) != (i < maxComputations) {
				r.Errorf("computation %d examined %d entries, want only the first %d to start", i, got.Examined, maxComputations)
			}
		}
		time.Sleep(maxPause)
		if got := r.mustPause(request); got.Examined == 0 || len(r.slots) != 1 {
			r.Errorf("examined %d entries with %d slots in use, want the abandoned computations to be gone", got.Examined, len(r.slots))
		}
	})
}

func TestEntriesDroppedDuringAProfileAreAGap(t *testing.T) {
	withRig(t, func(r *rig) {
		request, _ := r.slowRequest()
		r.acquire("job", "z")()
		c, err := r.start(r.Context(), request, nil)
		if err != nil {
			r.Fatal(err)
		}
		time.Sleep(2 * rigMaxAge)
		if p, err := r.run(r.Context(), c, nil); err != nil || len(p.Gaps) != 1 {
			r.Errorf("profile = %+v, %v, want one gap", p, err)
		}
	})
}
