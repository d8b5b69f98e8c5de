package admin

import (
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/nats/access/certs"
)

// Credentials is the [Expiry.Block] of an edge's credentials.
const Credentials = "hub { credentials }"

// expiryNotice is how long before an expiry the status mentions it.
const expiryNotice = 14 * health.Day

// CertRole says what a certificate is for. It is empty for a block's own certificate, and for credentials.
type CertRole string

// The roles.
const (
	Intermediate CertRole = "intermediate" // it follows the block's own certificate in cert_file
	Authority    CertRole = "authority"    // it is in ca_file
)

// Expiry says when a certificate or an edge's credentials are valid.
type Expiry struct {
	Block     string    `json:"block"` // of the configuration
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
	Role      CertRole  `json:"role,omitempty"`
	Name      string    `json:"name,omitempty"` // set if Role is
	// Bundled says that the authority's file has another one that stays valid. Perhaps no peer needs this one.
	Bundled bool `json:"bundled,omitempty"`
}

func expiryOf(block string, role CertRole, v certs.Validity) Expiry {
	e := Expiry{Block: block, NotBefore: v.NotBefore, NotAfter: v.NotAfter}
	if role != "" {
		e.Role, e.Name = role, v.Name
	}
	return e
}

// ChainExpiries lists a block's own certificate, which comes first, and its intermediates.
func ChainExpiries(block string, chain []certs.Validity) (list []Expiry) {
	var role CertRole
	for _, v := range chain {
		list = append(list, expiryOf(block, role, v))
		role = Intermediate
	}
	return list
}

// AuthorityExpiries lists the authorities of a ca_file. A bundle may have hundreds. So if some stay valid, it lists
// only the one that lasts longest, and those that end about now.
func AuthorityExpiries(block string, authorities []certs.Validity, now time.Time) (list []Expiry) {
	lasting := slices.DeleteFunc(slices.Clone(authorities), func(v certs.Validity) bool {
		return now.Before(v.NotBefore) || v.NotAfter.Sub(now) <= expiryNotice
	})
	bundled := len(lasting) > 0
	if bundled {
		longest := slices.MaxFunc(lasting, func(a, b certs.Validity) int { return a.NotAfter.Compare(b.NotAfter) })
		list = append(list, expiryOf(block, Authority, longest))
	}
	for _, v := range authorities {
		if !bundled || v.NotAfter.Sub(now).Abs() <= expiryNotice {
			e := expiryOf(block, Authority, v)
			e.Bundled = bundled
			list = append(list, e)
		}
	}
	return list
}

// Conditions reports an expiry before it does harm: open connections hide it until their next handshake. It
// gives only a note while over a tenth of the life is left, because short lives are renewed automatically.
func (e Expiry) Conditions(now time.Time) health.List {
	expiring, expired := health.CertificateExpiring, health.CertificateExpired
	if e.Block == Credentials {
		expiring, expired = health.CredentialsExpiring, health.CredentialsExpired
	}
	failing, renew := "new connections", "renew it"
	if e.Role == Authority {
		failing, renew = "new connections that rely on it", "put its successor into that file and reload"
	}
	const refused = "new connections may refuse the %s, which %s, or correct this machine's clock"
	var c health.Condition
	switch left := e.NotAfter.Sub(now); {
	case left < 0:
		c = expired.New(refused, e.what(), "expired on "+e.NotAfter.UTC().Format(time.DateOnly)+": "+renew)
	case now.Before(e.NotBefore) && e.Block != Credentials: // that time is only when they were issued
		c = expired.New(refused, e.what(), "is not valid before "+e.NotBefore.UTC().Format(time.RFC3339)+": replace it")
	case left > expiryNotice:
		return nil
	default:
		c = expiring.New("the %s expires on %s UTC, and %s will then fail: %s", e.what(), e.NotAfter.UTC().Format("2006-01-02 at 15:04"), failing, renew)
		if left > e.NotAfter.Sub(e.NotBefore)/10 {
			c = c.AsNote()
		}
	}
	if e.Bundled {
		c = c.AsNote()
	}
	return health.List{c.Of(health.Object{Type: "setting", Name: e.Block})}
}

// what names the thing that expires.
func (e Expiry) what() string {
	switch {
	case e.Block == Credentials:
		return fmt.Sprintf("login in `%s`", e.Block)
	case e.Role == Intermediate:
		return fmt.Sprintf("intermediate certificate %.100q in the cert_file of `%s`", e.Name, e.Block)
	case e.Role == Authority:
		return fmt.Sprintf("authority %.100q in the ca_file of `%s`", e.Name, e.Block)
	}
	return fmt.Sprintf("certificate of `%s`", e.Block)
}
