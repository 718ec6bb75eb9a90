package output

import (
	"testing"
	"time"
)

func TestFormats(t *testing.T) {
	for _, c := range []struct{ got, want string }{
		{Duration(47*time.Hour + 59*time.Minute), "47h59m"},
		{Duration(48*time.Hour - time.Second), "2d0h"},
		{Duration(485 * time.Hour), "20d5h"},
		{Latency(1234567, 2), "1.2ms"},
		{Latency(123456, 3), "123µs"},
		{Latency(0, 2), "0s"},
		{Size(3 << 19), "1.5 MiB"},
		{Size(1010 << 20), "0.986 GiB"},
		{JoinWords([]string{"a", "b", "c"}, "or"), "a, b or c"},
		{JoinWords([]string{"a"}, "and"), "a"},
	} {
		if c.got != c.want {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}
