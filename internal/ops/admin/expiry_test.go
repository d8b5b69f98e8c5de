package admin

import (
	"fmt"
	"testing"
	"time"

	"petiole/internal/health"
)

func TestExpiry(t *testing.T) {
	const day = health.Day
	now := time.Now()
	for _, c := range []struct {
		block      string
		life, left time.Duration
		want       string
	}{
		{"tls", 365 * day, 15 * day, ""},
		{"tls", 365 * day, 13 * day, "certificate_expiring warning"},
		{"tls", 90 * day, 13 * day, "certificate_expiring note"},
		{"tls", day, 2 * time.Hour, "certificate_expiring warning"},
		{"tls", day, -time.Hour, "certificate_expired warning"},
		{"tls", 30 * day, 31 * day, "certificate_expired warning"},
		{Credentials, 30 * day, 31 * day, ""},
		{Credentials, 30 * day, day, "credentials_expiring warning"},
		{Credentials, 30 * day, -day, "credentials_expired warning"},
	} {
		got := ""
		for _, found := range (Expiry{c.block, now.Add(c.left - c.life), now.Add(c.left)}).Conditions(now) {
			got += fmt.Sprintf("%s %s", found.Code, found.Severity)
		}
		if got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
