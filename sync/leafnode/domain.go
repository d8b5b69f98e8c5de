package leafnode

import (
	"bytes"
	"sync"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/names"
)

const (
	refusedDomain = "the JetStream domain belongs to an edge"
	// maxDomains bounds the claims of one connection, because all nodes of all clusters copy them.
	maxDomains = 1024
)

// domainClaims are an accepted peer's claims on JetStream domains: its own, and those of the leaf
// nodes behind it, which show only in its subscriptions. The zero value claims nothing.
type domainClaims struct {
	mu        sync.RWMutex
	directory *names.Directory
	claim     names.Claim // without the name
	own       string      // the peer's domain
	held      map[string]*heldDomain
}

type heldDomain struct {
	*names.Lease
	users int
}

// domainOf returns the domain of a subject "$JS.DOMAIN.API.…", or nil.
func domainOf(subj []byte) []byte {
	rest, ok := bytes.CutPrefix(subj, []byte("$JS."))
	if !ok {
		return nil
	}
	domain, rest, _ := bytes.Cut(rest, []byte("."))
	if !bytes.HasPrefix(rest, []byte("API.")) || subject.HasWildcard(string(domain)) {
		return nil
	}
	return domain
}

// begin claims the peer's own domain.
func (d *domainClaims) begin(directory *names.Directory, peer *Info) {
	if directory == nil || peer.Solicited {
		return
	}
	d.mu.Lock()
	d.directory, d.own, d.held = directory, peer.Domain, map[string]*heldDomain{}
	d.claim = names.Claim{Account: peer.Account, Kind: names.LeafNode, Use: names.Domain, Holder: peer.Key(), Label: peer.Name}
	d.mu.Unlock()
	d.count(peer.Domain, 1)
}

// subscribed notes that the peer has begun (1) or ended (-1) a subscription.
func (d *domainClaims) subscribed(pattern string, change int) {
	d.count(string(domainOf([]byte(pattern))), change)
}

func (d *domainClaims) count(domain string, change int) {
	if domain == "" {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	h := d.held[domain]
	if h == nil {
		if d.directory == nil || change < 0 || len(d.held) >= maxDomains {
			return
		}
		c := d.claim
		c.Name, c.Subscribed = domain, domain != d.own
		h = &heldDomain{Lease: d.directory.Acquire(c, nil)}
		d.held[domain] = h
	}
	h.users += change
	if h.users == 0 {
		h.Release()
		delete(d.held, domain)
	}
}

// withholds reports whether subj is a request for a domain that belongs to another holder.
func (d *domainClaims) withholds(subj []byte) bool {
	domain := domainOf(subj)
	if domain == nil {
		return false
	}
	d.mu.RLock()
	defer d.mu.RUnlock()
	h := d.held[string(domain)]
	return h != nil && h.Rival() != nil
}

func (d *domainClaims) disconnect() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.directory = nil
	for _, h := range d.held {
		h.Disconnect()
	}
}
