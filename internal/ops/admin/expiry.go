package admin

import (
	"time"

	"petiole/internal/health"
)

// Credentials is the [Expiry.Block] of an edge's credentials.
const Credentials = "hub { credentials }"

// expiryNotice is how long before an expiry the status mentions it.
const expiryNotice = 14 * health.Day

// Expiry says when a certificate or an edge's credentials are valid.
type Expiry struct {
	Block     string    `json:"block"` // of the configuration
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
}

// Conditions reports an expiry before it does harm: open connections hide it until their next handshake. It
// gives only a note while over a tenth of the life is left, because short lives are renewed automatically.
func (e Expiry) Conditions(now time.Time) health.List {
	what, expiring, expired := "certificate of", health.CertificateExpiring, health.CertificateExpired
	if e.Block == Credentials {
		what, expiring, expired = "login in", health.CredentialsExpiring, health.CredentialsExpired
	}
	const refused = "new connections may refuse the %s `%s`, which %s, or correct this machine's clock"
	var c health.Condition
	switch left := e.NotAfter.Sub(now); {
	case left < 0:
		c = expired.New(refused, what, e.Block, "expired on "+e.NotAfter.UTC().Format(time.DateOnly)+": renew it")
	case now.Before(e.NotBefore) && e.Block != Credentials: // that time is only when they were issued
		c = expired.New(refused, what, e.Block, "is not valid before "+e.NotBefore.UTC().Format(time.RFC3339)+": replace it")
	case left > expiryNotice:
		return nil
	default:
		c = expiring.New("the %s `%s` expires on %s UTC, and new connections will then fail: renew it", what, e.Block, e.NotAfter.UTC().Format("2006-01-02 at 15:04"))
		if left > e.NotAfter.Sub(e.NotBefore)/10 {
			c = c.AsNote()
		}
	}
	return health.List{c.Of(health.Object{Type: "setting", Name: e.Block})}
}
