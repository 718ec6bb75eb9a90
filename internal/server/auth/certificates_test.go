package auth

import (
	"crypto/x509"
	"fmt"
	"testing"
	"time"
)

func TestCertificateExpiries(t *testing.T) {
	const day = 24 * time.Hour
	end := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	leaf := func(lifetime, later time.Duration) *x509.Certificate {
		return &x509.Certificate{DNSNames: []string{"job"}, NotBefore: end.Add(later - lifetime), NotAfter: end.Add(later)}
	}
	old, renewed, hourly, nextHourly := leaf(365*day, 0), leaf(365*day, 360*day), leaf(time.Hour, 0), leaf(time.Hour, time.Hour)
	type use struct {
		leaf        *x509.Certificate
		at          time.Duration // relative to end
		connections int
	}
	for name, c := range map[string]struct {
		uses     []use
		at       time.Duration
		isListed bool
	}{
		"far from its expiry":             {[]use{{old, -8 * day, 1}}, -8 * day, false},
		"a daily job in the last week":    {[]use{{old, -6 * day, 0}}, -5 * day, true},
		"a retired job":                   {[]use{{old, -6 * day, 0}}, -4 * day, false},
		"a connection for months":         {[]use{{old, -90 * day, 1}}, -6 * day, true},
		"listed once":                     {[]use{{old, -day, 1}}, -day, true},
		"a closed connection":             {[]use{{old, -90 * day, 1}, {old, -90 * day, -1}}, -6 * day, false},
		"expired since its last use":      {[]use{{old, -time.Hour, 0}}, time.Hour, true},
		"presented after its expiry":      {[]use{{old, 30 * day, 0}}, 31 * day, true},
		"renewed":                         {[]use{{old, day, 0}, {renewed, day, 1}}, day, false},
		"renewed on only one host":        {[]use{{old, -day, 0}, {renewed, -day, 0}, {old, -day, 0}, {renewed, -day, 0}}, -day, true},
		"short-lived, and still open":     {[]use{{hourly, -20 * time.Minute, 1}}, -time.Minute, false},
		"short-lived, and overdue":        {[]use{{hourly, -5 * time.Minute, 0}}, -time.Minute, true},
		"short-lived, and no longer used": {[]use{{hourly, -5 * time.Minute, 1}}, time.Minute, false},
		"short-lived, and rejected":       {[]use{{hourly, time.Minute, 0}}, time.Hour, true},
		"short-lived, and renewed":        {[]use{{hourly, time.Minute, 0}, {nextHourly, time.Minute, 0}}, time.Hour, false},
		"without a principal":             {[]use{{&x509.Certificate{NotAfter: end}, day, 1}, {nil, day, 1}}, day, false},
	} {
		var all Certificates
		for _, u := range c.uses {
			all.Presented(u.leaf, end.Add(u.at))
			all.Connected(u.leaf, u.connections)
		}
		want := "[]"
		if c.isListed {
			want = fmt.Sprint([]CertificateExpiry{{"cert:job", end}})
		}
		if got := fmt.Sprint(all.Expiries(end.Add(c.at), 10)); got != want {
			t.Errorf("%s: expiries = %s, want %s", name, got, want)
		}
	}
}

func TestLateCertificatesAreBounded(t *testing.T) {
	var all Certificates
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for i := range maxLateCertificates + 10 {
		all.Presented(&x509.Certificate{DNSNames: []string{fmt.Sprint("job", i)}, NotAfter: now}, now)
	}
	if listed := len(all.Expiries(now, 16)); len(all.late) != maxLateCertificates || listed != 16 {
		t.Errorf("%d remembered and %d listed, want %d and 16", len(all.late), listed, maxLateCertificates)
	}
	now = now.Add(recentUse)
	all.Presented(&x509.Certificate{DNSNames: []string{"new"}, NotAfter: now}, now)
	if got := all.Expiries(now, 16); len(got) != 1 {
		t.Errorf("a day later, expiries = %v, want only the new one", got)
	}
}
