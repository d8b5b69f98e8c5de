package leafnode

import (
	"strings"

	"petiole/internal/fleet/names"
)

const refusedDomain = "the JetStream domain belongs to an edge"

// domainClaim is an accepted peer's claim on its JetStream domain. The zero value claims nothing.
type domainClaim struct {
	api   string // "$JS.DOMAIN.API."
	lease *names.Lease
}

func (d *domainClaim) acquire(directory *names.Directory, peer *Info) {
	if directory == nil || peer.Solicited || peer.Domain == "" {
		return
	}
	d.api = "$JS." + peer.Domain + ".API."
	d.lease = directory.Acquire(names.Claim{
		Account: peer.Account, Name: peer.Domain, Kind: names.LeafNode, Use: names.Domain, Holder: peer.Key(), Label: peer.Name,
	}, nil)
}

// withholds reports whether subj is a request for the domain, and that belongs to another holder.
func (d *domainClaim) withholds(subj []byte) bool {
	return d.lease != nil && d.lease.Rival() != nil && strings.HasPrefix(string(subj), d.api)
}

func (d *domainClaim) disconnect() {
	if d.lease != nil {
		d.lease.Disconnect()
	}
}
