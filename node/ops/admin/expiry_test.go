package admin

import (
	"fmt"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/nats/access/certs"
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
		for _, found := range (Expiry{Block: c.block, NotBefore: now.Add(c.left - c.life), NotAfter: now.Add(c.left)}).Conditions(now) {
			got += fmt.Sprintf("%s %s", found.Code, found.Severity)
		}
		if got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestExpiryOfAuthorities(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		daysLeft []int // of authorities that live ten years
		want     string
	}{
		{[]int{300}, ""},
		{[]int{2}, "certificate_expiring warning;"},
		{[]int{-300}, "certificate_expired warning;"},
		{[]int{2, 300}, "certificate_expiring note;"},
		{[]int{300, -2}, "certificate_expired note;"},
		{[]int{300, -300, 3000}, ""},
		{[]int{2, 10}, "certificate_expiring warning;certificate_expiring warning;"},
		{[]int{2, 4000}, "certificate_expiring warning;certificate_expired warning;"}, // the successor is not valid yet
	} {
		var file []certs.Validity
		for _, days := range c.daysLeft {
			end := now.AddDate(0, 0, days)
			file = append(file, certs.Validity{Name: "root", NotBefore: end.AddDate(-10, 0, 0), NotAfter: end})
		}
		got := ""
		for _, e := range AuthorityExpiries("tls", file, now) {
			for _, found := range e.Conditions(now) {
				got += fmt.Sprintf("%s %s;", found.Code, found.Severity)
			}
		}
		if got != c.want {
			t.Errorf("%d days: %q, want %q", c.daysLeft, got, c.want)
		}
	}
}
