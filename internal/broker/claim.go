package broker

import (
	"slices"
	"strings"

	"petiole/internal/subject"
)

// AnyClaim is the queue group under which other clusters know all claims of a cluster. Inside
// the cluster, the claims of one key form the group AnyClaim+key. No client can name such a
// group, because a blank ends the name.
const AnyClaim = " "

// IsClaim reports whether a queue group consists of claims.
func IsClaim(queue string) bool { return strings.HasPrefix(queue, AnyClaim) }

// ClaimKey returns the key of the claims in a queue group.
func ClaimKey(queue string) string { return queue[len(AnyClaim):] }

// AppendClaims appends the groups of claims that a peer's message is for.
func (p *Publisher) AppendClaims(dst []string, m *Forwarded) []string {
	if slices.Contains(m.Groups, AnyClaim) {
		for _, g := range p.cache.Lookup(m.Target()).Queues {
			if IsClaim(g.Name) {
				dst = append(dst, g.Name)
			}
		}
		return dst
	}
	for _, name := range m.Groups {
		if IsClaim(name) {
			dst = append(dst, name)
		}
	}
	return dst
}

// ClaimSubject returns the subject by which a group of claims matches a peer's message.
func (p *Publisher) ClaimSubject(m *Forwarded, claim string) string {
	for _, g := range p.cache.Lookup(m.Target()).Queues {
		if g.Name == claim {
			switch s := g.Members[0].(type) {
			case *Subscription:
				return s.subject
			case *PeerSubscription:
				return s.subject
			}
		}
	}
	return ""
}

// Claim registers a handler that competes with those of other nodes. Of the cluster's matching
// claims with one key, only that with the highest term gets a message. Another cluster gets it
// only if no claim matches in this one. Outside a cluster a claim is an ordinary handler.
func (a *Account) Claim(subj, key string, term uint64, h Handler) (*Subscription, error) {
	subs, err := a.Reclaim(nil, []string{subj}, key, term, h)
	if err != nil {
		return nil, err
	}
	return subs[0], nil
}

// Reclaim is [Account.Rehandle] for claims.
func (a *Account) Reclaim(subs []*Subscription, subjects []string, key string, term uint64, h Handler) ([]*Subscription, error) {
	if !a.Clustered() {
		return a.Rehandle(subs, subjects, h)
	}
	return a.rehandle(subs, subjects, AnyClaim+key, term, h)
}

// deliverClaim gives the message to the live claim with the highest term. This node wins a tie.
func (p *Publisher) deliverClaim(claims []destination) bool {
	var best destination
	var term uint64
	for _, d := range claims {
		switch s := d.(type) {
		case *Subscription:
			if !s.closed.Load() && s.term >= term {
				best, term = s, s.term
			}
		case *PeerSubscription:
			if s.live() && (best == nil || s.term > term) {
				best, term = s, s.term
			}
		}
	}
	return best != nil && p.give(best)
}

// claimed reports whether a claim has exactly this subject.
func (a *Account) claimed(subj string) bool {
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	return slices.ContainsFunc(r.Queues, func(g subject.Group[destination]) bool {
		return IsClaim(strings.TrimPrefix(g.Name, remoteGroup)) && a.index.Exact(subj, g.Name) > 0
	})
}
